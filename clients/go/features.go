package tenure

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// Ports only gain features, so one that lists newestFeature has all that do not depend on its store.
const newestFeature = "died"

// features asks what the port supports, and refuses one that is too old.
func (e endpoint) features(ctx context.Context, timeout time.Duration) ([]string, error) {
	var info struct {
		Version string
		Can     []string
	}
	_, err := e.call(ctx, timeout, http.MethodGet, "/v1", &info)
	if problem, ok := errors.AsType[*Problem](err); ok && problem.Status == http.StatusNotFound {
		return nil, &Problem{
			Status: http.StatusNotFound,
			Code:   "other",
			Title:  e.url + " does not serve Tenure's API",
			Detail: "GET /v1 responded with 404",
			Next:   "check the address and any proxy; if both are right, upgrade Tenure there, which is too old",
		}
	}
	// A port whose store has no candidates lists nothing, and explains that in response to the PUT.
	if err == nil && len(info.Can) > 0 && !slices.Contains(info.Can, newestFeature) {
		return nil, &Problem{
			Status: http.StatusOK,
			Code:   "unsupported",
			Title:  fmt.Sprintf("the agent or node at %s is too old", e.url),
			Detail: fmt.Sprintf("it runs Tenure %s, which lacks features that this client library needs", info.Version),
			Next:   "upgrade Tenure there, or use the client library of that version",
		}
	}
	return info.Can, err
}
