import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.IntSupplier;
import java.util.stream.LongStream;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

/**
 * A closed-loop load through ZooKeeper's own client, with one request in flight in each session.
 *
 * <p>Each line of the input is a round: {@code create|set SERVERS SESSIONS NODES SECONDS}. Each line of the output has
 * its rate and 99th percentile. One process serves all rounds, so that its code stays compiled.
 */
public class Load {
    static final int VALUE_BYTES = 256;
    static final int SESSION_TIMEOUT_MS = 30_000;
    /** The number of a node that ends a session's part of the round. */
    static final int END = -1;

    public static void main(String[] arguments) {
        // Later rounds use the same sessions, because opening and closing them takes longer than a short round.
        Map<String, List<ZooKeeper>> groups = new HashMap<>();
        try (BufferedReader input = new BufferedReader(new InputStreamReader(System.in))) {
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                String[] words = line.split(" ");
                String group = words[1] + " " + words[2];
                if (!groups.containsKey(group)) {
                    groups.put(group, connect(words[1].split(","), Integer.parseInt(words[2])));
                }
                List<ZooKeeper> sessions = groups.get(group);
                System.out.println(round(sessions, words[0].equals("create"), Integer.parseInt(words[3]), Double.parseDouble(words[4])));
            }
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    /** Spreads the sessions evenly over the servers, and opens each with a request. */
    static List<ZooKeeper> connect(String[] servers, int count) throws Exception {
        List<ZooKeeper> sessions = new ArrayList<>();
        for (int number = 0; number < count; number++) {
            sessions.add(new ZooKeeper(servers[number % servers.length], SESSION_TIMEOUT_MS, event -> {}));
        }
        for (ZooKeeper session : sessions) {
            session.exists("/", false);
        }
        return sessions;
    }

    static String round(List<ZooKeeper> sessions, boolean creates, int nodes, double seconds) throws Exception {
        long startNs = System.nanoTime();
        AtomicInteger uncreated = new AtomicInteger(nodes);
        IntSupplier nextNode = creates
                ? () -> Math.max(uncreated.decrementAndGet(), END)
                : () -> System.nanoTime() - startNs < seconds * 1e9 ? ThreadLocalRandom.current().nextInt(nodes) : END;
        List<long[]> latencies = inParallel(sessions, session -> write(session, creates, nextNode));
        double elapsedS = (System.nanoTime() - startNs) / 1e9;

        long[] sortedNs = latencies.stream().flatMapToLong(LongStream::of).sorted().toArray();
        double p99Ms = sortedNs[(int) (sortedNs.length * 0.99)] / 1e6;
        return String.format(Locale.ROOT, "{\"rate\": %f, \"p99_ms\": %f}", sortedNs.length / elapsedS, p99Ms);
    }

    /** Returns the latency of each write, in nanoseconds. */
    static long[] write(ZooKeeper session, boolean creates, IntSupplier nextNode) throws Exception {
        LongStream.Builder latencies = LongStream.builder();
        byte[] value = new byte[VALUE_BYTES];
        for (int node = nextNode.getAsInt(); node != END; node = nextNode.getAsInt()) {
            ThreadLocalRandom.current().nextBytes(value);
            long startNs = System.nanoTime();
            if (creates) {
                session.create("/node-" + node, value, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
            } else {
                session.setData("/node-" + node, value, -1);
            }
            latencies.add(System.nanoTime() - startNs);
        }
        return latencies.build().toArray();
    }

    interface Work {
        long[] run(ZooKeeper session) throws Exception;
    }

    /** Runs the work on a thread for each session, and fails if any of them does. */
    static List<long[]> inParallel(List<ZooKeeper> sessions, Work work) throws Exception {
        List<Callable<long[]>> tasks = new ArrayList<>();
        sessions.forEach(session -> tasks.add(() -> work.run(session)));
        ExecutorService threads = Executors.newFixedThreadPool(sessions.size());
        List<long[]> results = new ArrayList<>();
        for (Future<long[]> result : threads.invokeAll(tasks)) {
            results.add(result.get());
        }
        threads.shutdown();
        return results;
    }
}
