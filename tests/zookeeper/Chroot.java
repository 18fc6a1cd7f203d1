// A client of Curator with a chroot, for curator-elsewhere: java -cp JARS Chroot.java HOST:PORT,...

import java.util.Scanner;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryForever;

public class Chroot {
    public static void main(String[] arguments) throws Exception {
        try (CuratorFramework root = CuratorFrameworkFactory.newClient(arguments[0], new RetryForever(100))) {
            root.start();
            root.create().creatingParentsIfNeeded().forPath("/app/marker");
        }

        String servers = arguments[0] + "/app";
        CuratorFramework client = CuratorFrameworkFactory.newClient(servers, 4000, 4000, new RetryForever(100));
        client.start();
        client.create().withMode(org.apache.zookeeper.CreateMode.EPHEMERAL).forPath("/alive");
        client.getConfig().forEnsemble();
        long first = client.getZookeeperClient().getZooKeeper().getSessionId();
        System.out.println("ready");

        // The process is paused here, until its session has expired.
        new Scanner(System.in).nextLine();
        while (client.checkExists().forPath("/alive") != null) {
            Thread.sleep(100);
        }
        boolean isNew = client.getZookeeperClient().getZooKeeper().getSessionId() != first;
        boolean hasChroot = client.checkExists().forPath("/marker") != null;
        String now = client.getZookeeperClient().getCurrentConnectionString();
        System.out.println("new session: " + isNew + ", chroot: " + hasChroot + ", servers: " + now);
        System.exit(isNew && hasChroot && now.equals(servers) ? 0 : 1);
    }
}
