package tenure.stage;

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

/** A way to a node that a test can cut. */
public final class Relay implements AutoCloseable {
    private final ServerSocket listener = new ServerSocket(0, 200, InetAddress.getByName("127.0.0.1"));
    private final List<Socket> sockets = new CopyOnWriteArrayList<>();
    private final AtomicInteger connections = new AtomicInteger();
    private final AtomicInteger checks = new AtomicInteger();
    private final int target;
    private volatile boolean cut;
    private volatile String fatal;
    private volatile String swallowed;

    public Relay(Node node) throws IOException {
        target = URI.create(node.url()).getPort();
        Events.aside(() -> {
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

    /** How many were opened, also in vain. */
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

    /** The next piece with this text in it is lost, and its connection with it. */
    public void lose(String text) {
        fatal = text;
    }

    /** Pieces with this text in them never arrive, while their connections stay open. */
    public void swallow(String text) {
        swallowed = text;
    }

    private synchronized void accept(Socket near) throws IOException {
        connections.incrementAndGet();
        if (cut) {
            near.close();
            return;
        }
        var far = new Socket(listener.getInetAddress(), target);
        near.setTcpNoDelay(true);
        far.setTcpNoDelay(true);
        sockets.addAll(List.of(near, far));
        Events.aside(() -> copy(near, far));
        Events.aside(() -> copy(far, near));
    }

    private Void copy(Socket from, Socket to) throws IOException, InterruptedException {
        try (from;
                to) {
            byte[] bytes = new byte[8192];
            for (int length; (length = from.getInputStream().read(bytes)) > 0; ) {
                String text = new String(bytes, 0, length, StandardCharsets.ISO_8859_1);
                String sought = fatal;
                if (sought != null && text.contains(sought)) {
                    fatal = null;
                    break;
                }
                if (swallowed != null && text.contains(swallowed)) {
                    continue;
                }
                checks.addAndGet(text.startsWith("POST ") ? 1 : 0);
                // As a network may: the body of a check comes later than its head.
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
