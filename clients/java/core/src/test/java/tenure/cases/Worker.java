package tenure.cases;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import tenure.Campaign;
import tenure.Leadership;
import tenure.Options;
import tenure.Outcome;
import tenure.Tenure;

/** The worker of the shared cases. It has its own package, so it can use only the public API. */
public final class Worker {
    private static final Set<String> SWITCHES = Set.of("--rude", "--try", "--kill", "--fork");

    private final Map<String, String> flags = new HashMap<>();
    private final List<Campaign> campaigns = new CopyOnWriteArrayList<>();
    private final CompletableFuture<Void> terminated = new CompletableFuture<>();
    private final CompletableFuture<Integer> exitCode = new CompletableFuture<>();
    private volatile boolean wasBusy;

    private Worker(String[] args) {
        var rest = List.of(args).listIterator(1);
        while (rest.hasNext()) {
            String flag = rest.next();
            flags.put(flag, SWITCHES.contains(flag) ? "" : rest.next());
        }
    }

    public static void main(String[] args) {
        var worker = new Worker(args);
        if (worker.flags.containsKey("--kill") || worker.flags.containsKey("--fork")) {
            System.err.println("the JDK has neither a kernel timer for a hard stop nor fork");
            System.exit(3);
        }
        Runtime.getRuntime().addShutdownHook(new Thread(worker::shutDown));
        say("started", 0, Instant.now());
        int code = 1;
        try {
            worker.run(args[0]);
            say("left", 0, Instant.now());
            code = 0;
        } catch (ExecutionException e) {
            System.err.println(e.getCause().getMessage());
        } catch (InterruptedException | RuntimeException e) {
            System.err.println(e.getMessage());
        } finally {
            worker.exitCode.complete(code);
        }
        System.exit(code);
    }

    private void shutDown() {
        terminated.complete(null);
        if (!flags.containsKey("--elections")) {
            campaigns.forEach(Campaign::close);
        }
        // After SIGTERM the JVM would end with 143.
        Runtime.getRuntime().halt(exitCode.join());
    }

    private void run(String election) throws InterruptedException, ExecutionException {
        if (flags.containsKey("--elections")) {
            runMany(election);
            return;
        }
        var others = new ArrayList<FutureTask<Void>>();
        for (int n = 1; n < number("--callers", 1); n++) {
            var task = new FutureTask<Void>(() -> {
                runOne(election);
                return null;
            });
            others.add(task);
            new Thread(task).start();
        }
        runOne(election);
        for (var task : others) {
            task.get();
        }
    }

    private void runOne(String election) throws InterruptedException {
        if (flags.containsKey("--impatient-ms")) {
            tryWithDeadlines(election);
        } else if (flags.containsKey("--cancel-file")) {
            callUntilCancelled(election);
        } else {
            call(election);
        }
    }

    /** Takes the lock again and again. Three calls of four wait for it. */
    private void tryWithDeadlines(String election) {
        Instant end = Instant.now().plusMillis(number("--impatient-ms", 0));
        for (int n = 1; Instant.now().isBefore(end) && !terminated.isDone(); n++) {
            var options = options().patience(Duration.ofSeconds(n % 4 == 0 ? 0 : 10));
            var deadline = new CompletableFuture<Void>();
            var interrupt = deadline.thenRun(Thread.currentThread()::interrupt);
            deadline.completeOnTimeout(null, ThreadLocalRandom.current().nextLong(200), TimeUnit.MILLISECONDS);
            try (var campaign = Tenure.campaign(election, options)) {
                if (campaign.tryLead(this::body) == Outcome.SKIPPED) {
                    sleepRudely(20);
                }
            } catch (InterruptedException _) {
                continue;
            } finally {
                // No interrupt may be left for the next call.
                if (!deadline.cancel(false)) {
                    interrupt.join();
                }
                Thread.interrupted();
            }
        }
    }

    /** Outlives a cancelled call, so that the process's death frees nothing. */
    private void callUntilCancelled(String election) {
        Thread caller = Thread.currentThread();
        Thread.ofPlatform().daemon().start(() -> {
            awaitFile("--cancel-file");
            caller.interrupt();
        });
        try {
            call(election);
        } catch (InterruptedException _) {
            say("cancelled", 0, Instant.now());
            terminated.join();
        }
    }

    private void call(String election) throws InterruptedException {
        try (var campaign = campaign(election)) {
            if (terminated.isDone()) {
                return;
            }
            Outcome outcome;
            if (flags.containsKey("--slot")) {
                outcome = campaign.oncePer(flags.get("--slot"), this::body);
            } else if (flags.containsKey("--try")) {
                outcome = campaign.tryLead(this::body);
            } else {
                outcome = campaign.lead(this::body);
            }
            if (outcome == Outcome.SKIPPED) {
                say("skipped", 0, Instant.now());
            }
        }
    }

    private void runMany(String election) throws InterruptedException, ExecutionException {
        var ends = new ArrayList<CompletableFuture<Outcome>>();
        for (int n = 0; n < number("--elections", 0); n++) {
            ends.add(campaign(election + "-" + n).start(this::body));
        }
        try {
            CompletableFuture.anyOf(terminated, CompletableFuture.allOf(ends.toArray(CompletableFuture<?>[]::new)))
                    .get();
        } finally {
            ends.forEach(end -> end.cancel(true));
            campaigns.forEach(Campaign::close);
        }
    }

    private Options options() {
        var options = Options.defaults()
                .ttl(Duration.ofMillis(number("--ttl-ms", 5_000)))
                .patience(Duration.ofMillis(number("--wait-ms", 0)))
                .hang(Duration.ofMillis(number("--hang-ms", 30_000)));
        return flags.containsKey("--id") ? options.id(flags.get("--id")) : options;
    }

    private Campaign campaign(String election) {
        var campaign = Tenure.campaign(election, options());
        campaigns.add(campaign);
        return campaign;
    }

    private void body(Leadership leadership) throws InterruptedException {
        say("elected", leadership.token(), Instant.now());
        try {
            if (flags.containsKey("--until-file")) {
                awaitFile("--until-file");
                return;
            }
            if (flags.containsKey("--impatient-ms")) {
                sleepRudely(10);
                return;
            }
            for (long step = 1; step <= number("--steps", Long.MAX_VALUE); step++) {
                Instant before = Instant.now();
                if (!leadership.check()) {
                    return;
                }
                if (!flags.containsKey("--elections")) {
                    say("work", leadership.token(), before);
                }
                if (flags.containsKey("--rude")) {
                    sleepRudely(number("--step-ms", 50));
                } else {
                    Thread.sleep(number("--step-ms", 50));
                }
                if (step == 3 && !wasBusy) {
                    wasBusy = true;
                    sleepRudely(number("--busy-ms", 0));
                }
            }
        } finally {
            say("over", leadership.token(), Instant.now());
        }
    }

    private void awaitFile(String flag) {
        while (!Files.exists(Path.of(flags.get(flag)))) {
            sleepRudely(10);
        }
    }

    private static void sleepRudely(long millis) {
        if (millis > 0) {
            new CompletableFuture<Void>()
                    .completeOnTimeout(null, millis, TimeUnit.MILLISECONDS)
                    .join();
        }
    }

    private long number(String flag, long otherwise) {
        return flags.containsKey(flag) ? Long.parseLong(flags.get(flag)) : otherwise;
    }

    private static void say(String word, long token, Instant at) {
        long nanos = TimeUnit.SECONDS.toNanos(at.getEpochSecond()) + at.getNano();
        System.out.println(word + " " + Long.toUnsignedString(token) + " " + nanos);
    }
}
