<?php

declare(strict_types=1);

/** A distributed lock on libredlock's C API, for PHP 8.1 and later with the FFI extension. */
final class Redlock
{
    private const DEFAULT_TTL_MS = 10_000;
    private const NO_LIMIT = -1;
    /** Lets the last releases outlast a restart or a failover. */
    private const CLOSE_TIMEOUT_MS = 15_000;
    private const E_LOST = -3;
    private const E_INTERRUPTED = -5;
    private const E_UNKNOWN = -9;

    /** The parts of redlock.h that this class uses. Handles and leases are numbers, because close() may outlive FFI's pointer types. */
    private const DECLARATIONS = <<<'C'
        typedef struct redlock_defaults_t redlock_defaults_t;
        typedef struct redlock_options_t redlock_options_t;
        typedef struct redlock_request_t redlock_request_t;
        typedef struct redlock_error_t redlock_error_t;
        int32_t redlock_defaults_parse(const char *min_replicas, const char *ttl, redlock_defaults_t **out, redlock_error_t **error);
        uint64_t redlock_defaults_min_replicas(redlock_defaults_t *);
        uint64_t redlock_defaults_ttl_ms(redlock_defaults_t *);
        const char *redlock_defaults_warning(redlock_defaults_t *);
        void redlock_defaults_free(redlock_defaults_t *);
        redlock_options_t *redlock_options_new(void);
        int32_t redlock_options_set_min_replicas(redlock_options_t *, uint64_t min_replicas);
        int32_t redlock_options_default_restart_guard(redlock_options_t *, const char *value, redlock_error_t **error);
        void redlock_options_free(redlock_options_t *);
        int32_t redlock_new(char **urls, size_t count, redlock_options_t *, uintptr_t *out, redlock_error_t **error);
        int32_t redlock_close(uintptr_t handle, int32_t release_leases, int64_t timeout_ms, redlock_error_t **error);
        void redlock_free(uintptr_t handle);
        redlock_request_t *redlock_request_new(void);
        int32_t redlock_request_set_resource_bytes(redlock_request_t *, const char *resource, size_t length);
        int32_t redlock_request_set_ttl_ms(redlock_request_t *, uint64_t ttl_ms);
        int32_t redlock_request_set_wait_ms(redlock_request_t *, int64_t wait_ms);
        int32_t redlock_request_set_auto_extend(redlock_request_t *, int32_t auto_extend);
        void redlock_request_free(redlock_request_t *);
        int32_t redlock_lock_request(uintptr_t handle, redlock_request_t *, uintptr_t *out, redlock_error_t **error);
        int64_t redlock_lease_remaining_ms(uintptr_t lease);
        int32_t redlock_unlock(uintptr_t lease, redlock_error_t **error);
        void redlock_lease_free(uintptr_t lease);
        const char *redlock_error_message(redlock_error_t *);
        void redlock_error_free(redlock_error_t *);
        C;

    private FFI $c;
    private int $handle;
    private int $ttlMs;
    /** @var resource */
    private $requestEnd;
    /** @var list<int> the leases of the blocks that are running, the innermost last */
    private array $leases = [];

    /**
     * Creates a client with one URL for each independent server. It follows REDLOCK_MIN_REPLICAS, REDLOCK_TTL and
     * REDLOCK_RESTART_GUARD.
     */
    public function __construct(string ...$urls)
    {
        $this->c = FFI::cdef(self::DECLARATIONS, getenv('REDLOCK_LIBRARY') ?: 'libredlock.so.0');
        $list = $this->c->new('char *[' . count($urls) . ']');
        $strings = []; // Keeps the C strings alive until redlock_new() has copied them.
        foreach ($urls as $i => $url) {
            $strings[$i] = $this->c->new('char[' . (strlen($url) + 1) . ']');
            FFI::memcpy($strings[$i], $url, strlen($url));
            $list[$i] = FFI::addr($strings[$i][0]);
        }
        $handle = $this->c->new('uintptr_t');
        $options = $this->c->redlock_options_new();
        try {
            $this->ttlMs = $this->followEnvironment($options);
            $this->call('redlock_new', $list, count($urls), $options, FFI::addr($handle));
        } finally {
            $this->c->redlock_options_free($options);
        }
        $this->handle = $handle->cdata;
        // exit() and fatal errors skip `finally`, and a web server's process would then extend the lock forever.
        register_shutdown_function($this->close(...));
        // PHP skips that function too if an earlier one calls exit(), as error pages do. But it always closes its streams.
        $this->requestEnd = fopen('php://memory', 'r');
        stream_filter_register(RedlockCleanup::class, RedlockCleanup::class);
        stream_filter_append($this->requestEnd, RedlockCleanup::class, STREAM_FILTER_READ, $this->close(...));
    }

    /**
     * Waits for the lock, runs $work while the lock is extended automatically, and returns its result. Throws if the lock
     * was lost in the meantime. $work receives a function that returns whether the lock is still held.
     */
    public function synchronize(string $name, callable $work): mixed
    {
        $lease = $this->leases[] = $this->lock($name);
        try {
            $result = $work(function () use (&$lease): bool {
                return $this->c->redlock_lease_remaining_ms($lease) > 0;
            });
            $this->unlock($lease);
            return $result;
        } catch (Throwable $failure) {
            $this->c->redlock_unlock($lease, null);
            throw $failure;
        } finally {
            $this->c->redlock_lease_free(array_pop($this->leases));
            $lease = 0;
        }
    }

    /** Sets the number of replicas and the restart guard in the options, and returns the TTL for locks. */
    private function followEnvironment(FFI\CData $options): int
    {
        $this->call('redlock_options_default_restart_guard', $options, (string) getenv('REDLOCK_RESTART_GUARD'));
        $defaults = $this->c->new('redlock_defaults_t *');
        $this->call('redlock_defaults_parse', (string) getenv('REDLOCK_MIN_REPLICAS'), (string) getenv('REDLOCK_TTL'), FFI::addr($defaults));
        try {
            if ($warning = $this->c->redlock_defaults_warning($defaults)) {
                error_log("redlock: warning: $warning");
            }
            $this->c->redlock_options_set_min_replicas($options, $this->c->redlock_defaults_min_replicas($defaults));
            return $this->c->redlock_defaults_ttl_ms($defaults) ?: self::DEFAULT_TTL_MS;
        } finally {
            $this->c->redlock_defaults_free($defaults);
        }
    }

    private function lock(string $name): int
    {
        $request = $this->c->redlock_request_new();
        try {
            $this->c->redlock_request_set_resource_bytes($request, $name, strlen($name));
            $this->c->redlock_request_set_ttl_ms($request, $this->ttlMs);
            $this->c->redlock_request_set_wait_ms($request, self::NO_LIMIT);
            $this->c->redlock_request_set_auto_extend($request, 1);
            $lease = $this->c->new('uintptr_t');
            $this->call('redlock_lock_request', $this->handle, $request, FFI::addr($lease));
            return $lease->cdata;
        } finally {
            $this->c->redlock_request_free($request);
        }
    }

    /** Throws only if the lock was lost. After an unconfirmed release the work is still done, and the library keeps trying. */
    private function unlock(int $lease): void
    {
        try {
            $this->call('redlock_unlock', $lease);
        } catch (RuntimeException $failure) {
            if ($failure->getCode() === self::E_LOST) {
                throw $failure;
            }
            error_log("redlock: warning: {$failure->getMessage()}");
        }
    }

    /** Releases the locks that are still held, and frees the client. */
    private function close(): void
    {
        if ($this->c->redlock_close($this->handle, 1, self::CLOSE_TIMEOUT_MS, null) === self::E_UNKNOWN) {
            error_log('redlock: warning: a lock may stay taken until its TTL expires');
        }
        foreach ($this->leases as $lease) {
            $this->c->redlock_lease_free($lease);
        }
        $this->c->redlock_free($this->handle);
        [$this->handle, $this->leases] = [0, []];
    }

    /** Calls a function whose last parameter receives the error, and turns a failure into an exception. A signal is no failure. */
    private function call(string $function, mixed ...$arguments): void
    {
        $error = $this->c->new('redlock_error_t *');
        while (($status = $this->c->$function(...$arguments, ...[FFI::addr($error)])) === self::E_INTERRUPTED) {
            $this->c->redlock_error_free($error);
        }
        if ($status !== 0) {
            $message = $this->c->redlock_error_message($error);
            $this->c->redlock_error_free($error);
            // The trace must not keep C data, because PHP crashes if it prints that data after its type has been freed.
            $previous = ini_set('zend.exception_ignore_args', '1');
            $failure = new RuntimeException($message, $status);
            ini_set('zend.exception_ignore_args', $previous);
            throw $failure;
        }
    }
}

/** A stream filter that calls its parameter when the stream is closed. */
final class RedlockCleanup extends php_user_filter
{
    public function onClose(): void
    {
        ($this->params)();
    }
}
