package tenure;

import java.util.Optional;

/**
 * The state of an election.
 *
 * @param isKnown false while no store responds; there may still be a leader
 * @param leader empty if the election is vacant, or if that is not known
 */
public record View(boolean isKnown, Optional<Leader> leader) {
    /** Nobody leads. */
    public static final View VACANT = new View(true, Optional.empty());
    /** It is not known whether anybody leads. */
    public static final View UNKNOWN = new View(false, Optional.empty());

    /**
     * The candidate that holds an election.
     *
     * @param value what it gave as {@link Options#value}
     */
    public record Leader(String id, long token, String value) {}

    static View of(Json json) {
        Json leader = json.object("leader");
        Long token = leader.number("token");
        if (json.text("view").equals("led") && token != null) {
            return new View(true, Optional.of(new Leader(leader.text("id"), token, leader.text("value"))));
        }
        return json.text("view").equals("vacant") ? VACANT : UNKNOWN;
    }
}
