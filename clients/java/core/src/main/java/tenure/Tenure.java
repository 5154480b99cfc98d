package tenure;

/** Elections at the ports that {@code TENURE_HTTP} names, or else at {@code 127.0.0.1:7480}. */
public final class Tenure {
    private static Client shared;

    private Tenure() {}

    /** A campaign with the default options. It contends once it is given a body. */
    public static Campaign campaign(String election) {
        return client().campaign(election);
    }

    /** A campaign with options of its own. */
    public static Campaign campaign(String election, Options options) {
        return client().campaign(election, options);
    }

    /** The one client of this process that the variables {@code TENURE_HTTP*} describe. */
    public static synchronized Client client() {
        if (shared == null || shared.isClosed()) {
            shared = Client.builder().build();
        }
        return shared;
    }
}
