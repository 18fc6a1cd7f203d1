// Checks Curator's lock, leader latch and caches against a server: java -cp JARS Recipes.java HOST:PORT

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.cache.PathChildrenCache;
import org.apache.curator.framework.recipes.cache.TreeCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryForever;

public class Recipes {
    static String servers;

    static CuratorFramework connect() throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.newClient(servers, new RetryForever(100));
        client.start();
        client.blockUntilConnected();
        return client;
    }

    static void until(String what, Callable<Boolean> condition) throws Exception {
        for (int attempt = 0; !condition.call(); attempt++) {
            if (attempt == 6000) {
                throw new AssertionError(what);
            }
            Thread.sleep(10);
        }
    }

    /** Four sessions add to a counter without versions, so only the lock keeps the sum right. */
    static void lock(CuratorFramework client) throws Exception {
        client.create().forPath("/counter", new byte[] {0});
        Callable<Void> worker = () -> {
            CuratorFramework own = connect();
            InterProcessMutex lock = new InterProcessMutex(own, "/locks/counter");
            for (int round = 0; round < 10; round++) {
                lock.acquire();
                own.setData().forPath("/counter", new byte[] {(byte) (own.getData().forPath("/counter")[0] + 1)});
                lock.release();
            }
            return null;
        };
        for (Future<Void> done : Executors.newFixedThreadPool(4).invokeAll(List.of(worker, worker, worker, worker))) {
            done.get();
        }
        until("no addition is lost", () -> client.getData().forPath("/counter")[0] == 40);
    }

    static void latch(CuratorFramework client) throws Exception {
        CuratorFramework other = connect();
        LeaderLatch first = new LeaderLatch(other, "/latch", "first");
        first.start();
        first.await();
        LeaderLatch second = new LeaderLatch(client, "/latch", "second");
        second.start();
        until("the second waits", () -> second.getParticipants().size() == 2 && !second.hasLeadership());
        other.close();
        until("the second leads", second::hasLeadership);
    }

    @SuppressWarnings("deprecation")
    static void caches(CuratorFramework client) throws Exception {
        CuratorCache recursive = CuratorCache.build(connect(), "/cached");
        recursive.start();
        TreeCache tree = new TreeCache(connect(), "/cached").start();
        PathChildrenCache children = new PathChildrenCache(connect(), "/cached", true);
        children.start();

        List<String> paths = new ArrayList<>();
        for (int number = 0; number < 20; number++) {
            paths.add(client.create().creatingParentsIfNeeded().forPath("/cached/" + number, new byte[] {1}));
        }
        client.delete().forPath(paths.remove(0));
        for (String path : paths) {
            client.setData().forPath(path, new byte[] {2});
        }
        until("the caches have all changes", () -> recursive.size() == 20
            && children.getCurrentData().size() == 19
            && tree.getCurrentData("/cached/0") == null
            && paths.stream().allMatch(path -> recursive.get(path).map(node -> node.getData()[0] == 2).orElse(false)
                && tree.getCurrentData(path) != null && tree.getCurrentData(path).getData()[0] == 2
                && children.getCurrentData(path) != null && children.getCurrentData(path).getData()[0] == 2));
    }

    public static void main(String[] arguments) {
        servers = arguments[0];
        try {
            CuratorFramework client = connect();
            lock(client);
            latch(client);
            caches(client);
            System.out.println("all recipes work");
            System.exit(0);
        } catch (Throwable failure) {
            failure.printStackTrace();
            System.exit(1);
        }
    }
}
