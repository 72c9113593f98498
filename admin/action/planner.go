package action

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// maxListed limits the partitions or topics that a summary names.
const maxListed = 10

// Planner previews or runs one action. The API has authorized it, except on what only the plan reveals.
type Planner struct {
	Context  context.Context //nolint:containedctx // limits the preview of one request
	Image    *metadata.Image
	Identity *auth.Identity
	DryRun   bool
	// Unconditional means that the caller accepts any effect, and reads no result, so nothing is counted.
	Unconditional bool
	Now           func() time.Time
	Shards        Shards
	// Kafka returns a client that acts as the caller. It may be nil.
	Kafka func() (*kafka.Client, error)
	// WriteContext limits the change that follows the preview, which may have used up most of Context.
	WriteContext func() (context.Context, context.CancelFunc)
	Propose      func(metadata.Command) error
	// Forbid records a denial, and returns its *Error.
	Forbid func(missing auth.Action, object string) error
}

// Error rejects an action with an HTTP status and one of the API's error codes.
type Error struct {
	Status        int
	Code, Message string
}

// Error implements error.
func (e *Error) Error() string { return e.Message }

func newError(status int, code, format string, args ...any) error {
	return &Error{status, code, fmt.Sprintf(format, args...)}
}

func badRequest(format string, args ...any) error {
	return newError(http.StatusBadRequest, "invalid_request", format, args...)
}

func notFound(format string, args ...any) error {
	return newError(http.StatusNotFound, "not_found", format, args...)
}

func unavailable(format string, args ...any) error {
	return newError(http.StatusServiceUnavailable, "unavailable", format, args...)
}

// Changed rejects an action that would differ from its preview.
func Changed(format string, args ...any) error {
	return newError(http.StatusConflict, apitypes.CodeChanged, "%s; nothing was changed", fmt.Sprintf(format, args...))
}

// SeenTopic returns a stream of the caller's tenant, unless its ID differs from seenID. An empty seenID matches any.
func (x *Planner) SeenTopic(namespace, name, seenID string) (*metadata.Topic, error) {
	t := x.Image.Topic(x.Identity.Tenant, namespace, name)
	if t == nil || t.Internal {
		return nil, notFound("stream %.128s does not exist", ids.StreamName(namespace, name))
	}
	if seenID == "" {
		return t, nil
	}
	id, err := ids.ParseTopicID(seenID)
	switch {
	case err != nil:
		return nil, badRequest("topic_id must be a UUID, as a dry run returns it")
	case id != t.ID:
		return nil, Changed("%s was deleted and created again since the preview", t.FullName())
	}
	return t, nil
}

// simulate returns the metadata that cmd would lead to, or the error that proposing it would return.
func (x *Planner) simulate(cmd metadata.Command) (*metadata.Image, error) {
	after, res := controller.Execute(x.Image, cmd)
	err := res.Err
	for _, item := range res.Items {
		err = cmp.Or(err, item.Err)
	}
	return after, err
}

// exceeds reports whether a number of jobs may be more than the caller accepts.
func exceeds(jobs, accepted int64) bool {
	return accepted != apitypes.AnyJobs && (jobs == apitypes.AnyJobs || jobs > accepted)
}

// permit rejects an action with the effect e, unless the caller accepts its jobs and has forced it if it is in use.
func permit(e *apitypes.Effect, acceptedJobs int64, force bool) error {
	switch {
	case e.InUse != "" && !force:
		return newError(http.StatusConflict, apitypes.CodeInUse, "%s", e.InUse)
	case exceeds(e.UnfinishedJobs, acceptedJobs):
		return unconfirmed(e)
	}
	return nil
}

func unconfirmed(e *apitypes.Effect) error {
	return Changed("the request would now %s, which is more than was confirmed: preview it again", e.Summary)
}

// anyIfSome returns the jobs to accept for an action on all jobs, whose number keeps changing while producers run.
func anyIfSome(jobs int64) int64 {
	if jobs == 0 {
		return 0
	}
	return apitypes.AnyJobs
}

// limitFor returns the number of records or dead letters that a deletion accepts after a preview has shown n. It leaves
// room for those that arrive during the question, or a topic that is in use could never be deleted. There is no limit
// if n is negative, which means unknown.
func limitFor(n int64) *int64 {
	if n < 0 {
		return nil
	}
	return new(2 * n)
}

// overLimit reports whether n, which is negative if it is unknown, may exceed an optional limit.
func overLimit(n int64, limit *int64) bool { return limit != nil && (n < 0 || n > *limit) }

// listSome joins the first maxListed items, and counts the others.
func listSome(items []string) string {
	if len(items) <= maxListed {
		return strings.Join(items, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(items[:maxListed], ", "), len(items)-maxListed)
}
