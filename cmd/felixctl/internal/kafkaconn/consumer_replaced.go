package kafkaconn

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/await"
)

// replacedAfter is how long a topic must be missing, or have another ID, before it counts as replaced. A node with old
// metadata can report the same for a moment.
const replacedAfter = 10 * time.Second

var errTopicUnknown = errors.New("the server does not know the topic, which may have been deleted or recreated")

func isUnknownTopic(err error) bool {
	return errors.Is(err, kerr.UnknownTopicID) || errors.Is(err, kerr.UnknownTopicOrPartition)
}

// awaitReplacement returns an error when the topic or the cluster has been replaced, or when ctx ends. The client
// fetches by topic ID, so it would retry for ever, and keep its partitions from the other members of its group.
func (r *consumer) awaitReplacement(ctx context.Context) error {
	var cluster string
	for lastRefuted := time.Now(); ; {
		// This normally sends no request, because the consuming client refreshes its metadata anyway.
		id, replaced, err := r.checkTopic(ctx, metadataMaxAge+time.Second)
		cluster = cmp.Or(cluster, id)
		switch {
		case err != nil:
			lastRefuted = time.Now() // an outage is not a replacement
		case id != "" && id != cluster:
			return cli.NotFoundErrorf("read %s: the cluster at %s was reset or replaced, and has a new ID: "+
				"run the command again", r.topic, r.app.Brokers)
		case !replaced:
			lastRefuted = time.Now()
		case time.Since(lastRefuted) > replacedAfter+recordio.MaxPollInterval:
			return recordio.ReplacedError(r.topic)
		}
		if err := await.Sleep(ctx, recordio.MaxPollInterval); err != nil {
			return err
		}
	}
}

// checkTopic calls kafka.Client.CheckTopic for at most --timeout.
func (r *consumer) checkTopic(ctx context.Context, maxAge time.Duration) (cluster string, replaced bool, _ error) {
	ctx, cancel := r.app.WithKafkaTimeout(ctx)
	defer cancel()
	return r.client.CheckTopic(ctx, &r.detail, maxAge)
}
