<?php

declare(strict_types=1);

/** A distributed lock on libredlock's C API, for PHP 8.1 and later with the FFI extension. */
final class Redlock
{
    private const TTL_MS = 10_000;
    private const NO_LIMIT = -1;

    /** The parts of redlock.h that this class uses. */
    private const DECLARATIONS = <<<'C'
        typedef struct redlock_t redlock_t;
        typedef struct redlock_request_t redlock_request_t;
        typedef struct redlock_lease_t redlock_lease_t;
        typedef struct redlock_error_t redlock_error_t;
        int32_t redlock_new(char **urls, size_t count, void *options, redlock_t **out, redlock_error_t **error);
        int32_t redlock_close(redlock_t *, int32_t release_leases, int64_t timeout_ms, redlock_error_t **error);
        void redlock_free(redlock_t *);
        redlock_request_t *redlock_request_new(void);
        int32_t redlock_request_set_resource_bytes(redlock_request_t *, const char *resource, size_t length);
        int32_t redlock_request_set_ttl_ms(redlock_request_t *, uint64_t ttl_ms);
        int32_t redlock_request_set_wait_ms(redlock_request_t *, int64_t wait_ms);
        int32_t redlock_request_set_auto_extend(redlock_request_t *, int32_t auto_extend);
        void redlock_request_free(redlock_request_t *);
        int32_t redlock_lock_request(redlock_t *, redlock_request_t *, redlock_lease_t **out, redlock_error_t **error);
        int64_t redlock_lease_remaining_ms(redlock_lease_t *);
        int32_t redlock_unlock(redlock_lease_t *, redlock_error_t **error);
        void redlock_lease_free(redlock_lease_t *);
        const char *redlock_error_message(redlock_error_t *);
        void redlock_error_free(redlock_error_t *);
        C;

    private FFI $c;
    private ?FFI\CData $handle;
    /** @var list<FFI\CData> the leases of the blocks that are running, the innermost last */
    private array $leases = [];

    /** Creates a client with one URL for each independent server. */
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
        $this->handle = $this->c->new('redlock_t *');
        $this->call('redlock_new', $list, count($urls), null, FFI::addr($this->handle));
        // exit() and fatal errors skip `finally`, and a web server's process would then extend the lock forever.
        register_shutdown_function($this->close(...));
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
            $this->call('redlock_unlock', $lease);
            return $result;
        } catch (Throwable $failure) {
            $this->c->redlock_unlock($lease, null);
            throw $failure;
        } finally {
            $this->c->redlock_lease_free(array_pop($this->leases));
            $lease = null;
        }
    }

    private function lock(string $name): FFI\CData
    {
        $request = $this->c->redlock_request_new();
        try {
            $this->c->redlock_request_set_resource_bytes($request, $name, strlen($name));
            $this->c->redlock_request_set_ttl_ms($request, self::TTL_MS);
            $this->c->redlock_request_set_wait_ms($request, self::NO_LIMIT);
            $this->c->redlock_request_set_auto_extend($request, 1);
            $lease = $this->c->new('redlock_lease_t *');
            $this->call('redlock_lock_request', $this->handle, $request, FFI::addr($lease));
            return $lease;
        } finally {
            $this->c->redlock_request_free($request);
        }
    }

    /** Releases the locks that are still held, and frees the client. */
    private function close(): void
    {
        $this->c->redlock_close($this->handle, 1, 1000, null);
        foreach ($this->leases as $lease) {
            $this->c->redlock_lease_free($lease);
        }
        $this->c->redlock_free($this->handle);
        $this->handle = null;
    }

    /** Calls a function whose last parameter receives the error, and turns a failure into an exception. */
    private function call(string $function, mixed ...$arguments): void
    {
        $error = $this->c->new('redlock_error_t *');
        $status = $this->c->$function(...$arguments, ...[FFI::addr($error)]);
        if ($status !== 0) {
            $message = $this->c->redlock_error_message($error);
            $this->c->redlock_error_free($error);
            throw new RuntimeException($message, $status);
        }
    }
}
