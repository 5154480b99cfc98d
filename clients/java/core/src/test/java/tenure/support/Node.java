package tenure.support;

import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.regex.Pattern;
import tenure.Client;
import tenure.Options;

/** A real node, alone in its cluster. */
public final class Node implements AutoCloseable {
    /** A lease that no test outlasts, so no outcome can be due to its expiry. */
    public static final Options LONG = Options.defaults().ttl(Duration.ofSeconds(200));

    private static final Pattern URL = Pattern.compile("(https?://127\\.0\\.0\\.1:\\d+)/");

    private static final Pattern LAST_RESULT = Pattern.compile("\"last_run\":\\{[^}]*\"result\":\"(\\w+)\"");

    private final Process process;
    private final String url;

    public Node(Path home, String... flags) throws IOException {
        String program = Objects.requireNonNull(System.getenv("TENURE_PROGRAM"), "set TENURE_PROGRAM, or -DskipTests");
        var args = new ArrayList<>(List.of(program, "node", "--id", "a", "--data-dir", home + "/data"));
        args.addAll(List.of("--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"));
        args.addAll(List.of(flags));
        Path log = home.resolve("node.log");
        var builder = new ProcessBuilder(args).redirectErrorStream(true).redirectOutput(log.toFile());
        builder.environment().keySet().removeIf(name -> name.startsWith("TENURE_"));
        process = builder.start();
        Runtime.getRuntime().addShutdownHook(new Thread(this::close));
        Events.until(
                "the node names its port",
                () -> URL.matcher(Files.readString(log)).find() || !process.isAlive());
        var found = URL.matcher(Files.readString(log));
        if (!found.find()) {
            throw new AssertionError(Files.readString(log));
        }
        url = found.group(1);
    }

    public String url() {
        return url;
    }

    public Client client() {
        return Client.builder().urls(url).build();
    }

    /** Does what an operator would, such as {@code evict}. */
    public void operate(String election, String operation, String json) throws IOException, InterruptedException {
        var request = HttpRequest.newBuilder(path(election, "/" + operation))
                .header("Content-Type", "application/json")
                .POST(HttpRequest.BodyPublishers.ofString(json));
        var response = send(request);
        if (response.statusCode() != 200) {
            throw new AssertionError(response.body());
        }
    }

    /** The state of an election, as JSON. */
    public String status(String election) throws IOException, InterruptedException {
        return send(HttpRequest.newBuilder(path(election, ""))).body();
    }

    /** The record of a job, as JSON. */
    public String job(String election) throws IOException, InterruptedException {
        return send(HttpRequest.newBuilder(URI.create(url + "/v1/jobs/" + election.replace("/", "%2F"))))
                .body();
    }

    /** The result of a job's latest run, or "" if the election is not a job. */
    public String lastResult(String election) throws IOException, InterruptedException {
        var result = LAST_RESULT.matcher(job(election));
        return result.find() ? result.group(1) : "";
    }

    public void awaitWaiting(String election, String id) {
        var listed = Pattern.compile("\"waiting\":\\[[^]]*\"id\":\"" + id + "\"");
        Events.until(
                id + " waits",
                () -> listed.matcher(
                                send(HttpRequest.newBuilder(path(election, ""))).body())
                        .find());
    }

    private URI path(String election, String rest) {
        return URI.create(url + "/v1/elections/" + election.replace("/", "%2F") + rest);
    }

    private static HttpResponse<String> send(HttpRequest.Builder request) throws IOException, InterruptedException {
        return Http.CLIENT.send(request.build(), HttpResponse.BodyHandlers.ofString());
    }

    @Override
    public void close() {
        process.destroyForcibly().onExit().join();
    }

    private static final class Http {
        static final HttpClient CLIENT =
                HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    }
}
