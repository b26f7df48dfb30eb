import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.logging.Level;
import java.util.logging.Logger;

/** Tests examples/java/Redlock.java on the server in REDIS_URL. */
class Checks {
    static final String URL = System.getenv("REDIS_URL");

    public static void main(String[] arguments) throws Exception {
        try (var redlock = new Redlock(URL)) {
            virtualThreadsTakeTurns(redlock);
            anInterruptEndsAWait(redlock);
            aLostLockIsReported(redlock);
            anUnconfirmedReleaseIsOnlyAWarning(redlock);
        }
    }

    /** There are more waiters than carriers, and each holder gives up its carrier while it sleeps. */
    static void virtualThreadsTakeTurns(Redlock redlock) throws InterruptedException {
        var counter = new AtomicInteger();
        var threads = new ArrayList<Thread>();
        int count = 3 * Runtime.getRuntime().availableProcessors();
        for (int i = 0; i < count; i++) {
            threads.add(Thread.startVirtualThread(() -> {
                try (var _ = redlock.lock("java/counter")) {
                    int before = counter.get();
                    Thread.sleep(10);
                    counter.set(before + 1);
                } catch (InterruptedException unexpected) {
                    throw new AssertionError(unexpected);
                }
            }));
        }
        for (Thread thread : threads) {
            thread.join();
        }
        assert counter.get() == count : counter;
    }

    static void anInterruptEndsAWait(Redlock redlock) throws InterruptedException {
        var wasInterrupted = new CompletableFuture<Boolean>();
        try (var _ = redlock.lock("java/held")) {
            Thread.startVirtualThread(() -> {
                try (var _ = redlock.lock("java/held")) {
                    wasInterrupted.complete(false);
                } catch (InterruptedException expected) {
                    wasInterrupted.complete(true);
                }
            }).interrupt();
            assert wasInterrupted.join();
        }
        redlock.lock("java/held").close();
    }

    static void aLostLockIsReported(Redlock redlock) throws Exception {
        try (var lease = redlock.lock("java/lost")) {
            assert lease.isHeld();
            new ProcessBuilder("redis-cli", "-u", URL, "DEL", "java/lost").start().waitFor();
            while (lease.isHeld()) {
                Thread.sleep(10);
            }
        } catch (IllegalStateException expected) {
            assert expected.getMessage().contains("lost") : expected;
            return;
        }
        throw new AssertionError("closing a lost lease did not throw");
    }

    static void anUnconfirmedReleaseIsOnlyAWarning(Redlock redlock) throws Exception {
        var levels = new ArrayList<Level>();
        Logger log = Logger.getLogger("redlock");
        log.setFilter(record -> !levels.add(record.getLevel()));
        try (var _ = redlock.lock("java/unconfirmed")) {
            new ProcessBuilder("redis-cli", "-u", URL, "CLIENT", "PAUSE", "3000").start().waitFor();
        }
        log.setFilter(null);
        assert levels.equals(List.of(Level.WARNING)) : levels;
        redlock.lock("java/unconfirmed").close();
    }
}
