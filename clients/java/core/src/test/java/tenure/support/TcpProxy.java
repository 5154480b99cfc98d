package tenure.support;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import tenure.Client;

/** A TCP proxy to a node, which a test can cut. */
public final class TcpProxy implements AutoCloseable {
    private final ServerSocket listener = new ServerSocket(0, 200, InetAddress.getByName("127.0.0.1"));
    private final List<Socket> sockets = new CopyOnWriteArrayList<>();
    private final AtomicInteger connections = new AtomicInteger();
    private final AtomicInteger checks = new AtomicInteger();
    private final int target;
    private volatile boolean cut;
    private volatile String dropTrigger;
    private volatile String blackholeTrigger;

    public TcpProxy(Node node) throws IOException {
        target = URI.create(node.url()).getPort();
        Events.inBackground(() -> {
            while (true) {
                accept(listener.accept());
            }
        });
    }

    public String url() {
        return "http://127.0.0.1:" + listener.getLocalPort();
    }

    public Client client() {
        return Client.builder().urls(url()).build();
    }

    /** How many were opened, including refused ones. */
    public int connections() {
        return connections.get();
    }

    public int checks() {
        return checks.get();
    }

    public synchronized void cut() throws IOException {
        cut = true;
        for (Socket socket : sockets) {
            socket.close();
        }
    }

    public void heal() {
        cut = false;
    }

    /** Drops the next chunk that contains this text, and closes its connection. */
    public void lose(String text) {
        dropTrigger = text;
    }

    /** Drops all chunks that contain this text, while their connections stay open. */
    public void blackhole(String text) {
        blackholeTrigger = text;
    }

    private synchronized void accept(Socket client) throws IOException {
        connections.incrementAndGet();
        if (cut) {
            client.close();
            return;
        }
        var server = new Socket(listener.getInetAddress(), target);
        client.setTcpNoDelay(true);
        server.setTcpNoDelay(true);
        sockets.addAll(List.of(client, server));
        Events.inBackground(() -> copy(client, server));
        Events.inBackground(() -> copy(server, client));
    }

    private Void copy(Socket from, Socket to) throws IOException, InterruptedException {
        try (from;
                to) {
            byte[] bytes = new byte[8192];
            for (int length; (length = from.getInputStream().read(bytes)) > 0; ) {
                String text = new String(bytes, 0, length, StandardCharsets.ISO_8859_1);
                String trigger = dropTrigger;
                if (trigger != null && text.contains(trigger)) {
                    dropTrigger = null;
                    break;
                }
                if (blackholeTrigger != null && text.contains(blackholeTrigger)) {
                    continue;
                }
                checks.addAndGet(text.startsWith("POST ") ? 1 : 0);
                // Delays the body of a check behind its headers, as a network may.
                int early = text.endsWith("{}") ? length - 2 : length;
                to.getOutputStream().write(bytes, 0, early);
                if (early < length) {
                    Thread.sleep(20);
                    to.getOutputStream().write(bytes, early, length - early);
                }
            }
        }
        return null;
    }

    @Override
    public void close() throws IOException {
        listener.close();
        cut();
    }
}
