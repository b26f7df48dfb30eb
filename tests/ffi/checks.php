<?php

// Tests examples/php/Redlock.php on the server in REDIS_URL.

declare(strict_types=1);

require 'Redlock.php';

function redis(string $command): string
{
    return exec('redis-cli -u ' . escapeshellarg(getenv('REDIS_URL')) . " $command");
}

function expect(mixed $seen, mixed $wanted): void
{
    if ($seen !== $wanted) {
        throw new AssertionError(var_export($seen, true) . ' instead of ' . var_export($wanted, true));
    }
}

function failure(callable $work): string
{
    try {
        $work();
    } catch (RuntimeException $exception) {
        return $exception->getMessage();
    }
    return 'no exception';
}

$redlock = new Redlock(getenv('REDIS_URL'));

expect($redlock->synchronize('php/plain', fn () => redis('EXISTS php/plain')), '1');
expect(redis('EXISTS php/plain'), '0');

expect(failure(fn () => $redlock->synchronize('php/thrown', fn () => throw new RuntimeException('mine'))), 'mine');
expect(redis('EXISTS php/thrown'), '0');

$lose = function (callable $isHeld): void {
    expect($isHeld(), true);
    redis('DEL php/lost');
    while ($isHeld()) {
        usleep(10_000);
    }
};
expect(str_contains(failure(fn () => $redlock->synchronize('php/lost', $lose)), 'lost'), true);

$log = tempnam('.', 'log');
ini_set('error_log', $log);
expect($redlock->synchronize('php/unconfirmed', fn () => redis('CLIENT PAUSE 3000')), 'OK');
expect(str_contains(file_get_contents($log), 'redlock: warning: '), true);
expect(redis('PING'), 'PONG');

$errorPage = <<<'PHP'
    require 'Redlock.php';
    register_shutdown_function(fn () => exit('error page'));
    (new Redlock(getenv('REDIS_URL')))->synchronize('php/fatal', fn () => print('locked, ') and range(1, 9_000_000));
    PHP;
expect(exec('php -d memory_limit=16M -d error_reporting=0 -r ' . escapeshellarg($errorPage)), 'locked, error page');
expect(redis('EXISTS php/fatal'), '0');

pcntl_signal(SIGALRM, fn () => redis('DEL php/signal'));
pcntl_async_signals(true);
redis('SET php/signal another');
pcntl_alarm(1);
expect($redlock->synchronize('php/signal', fn () => 'locked'), 'locked');

// This runs after the shutdown function of the class.
register_shutdown_function(fn () => expect(redis('EXISTS php/exit'), '0'));
$redlock->synchronize('php/exit', fn () => exit(0));
