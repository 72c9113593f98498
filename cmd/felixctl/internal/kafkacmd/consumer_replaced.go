package kafkacmd

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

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
		id, replaced, err := r.lookUpIdentity(ctx)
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

// lookUpIdentity returns the cluster's ID, and whether the topic is missing or has a new ID. It normally sends no
// request, because the consuming client refreshes its metadata anyway.
func (r *consumer) lookUpIdentity(ctx context.Context) (cluster string, replaced bool, _ error) {
	ctx, cancel := r.app.WithKafkaTimeout(ctx)
	defer cancel()
	req := &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &r.topic}}}
	resp, err := r.client.RequestCachedMetadata(ctx, req, metadataMaxAge+time.Second)
	if err != nil {
		return "", false, err
	}
	if resp.ClusterID != nil {
		cluster = *resp.ClusterID
	}
	for _, t := range resp.Topics {
		// An old Kafka has no topic IDs, and a response with an error may omit the ID.
		haveIDs := t.TopicID != [16]byte{} && r.detail.ID != [16]byte{}
		replaced = t.ErrorCode == kerr.UnknownTopicOrPartition.Code || haveIDs && t.TopicID != r.detail.ID
	}
	return cluster, replaced, nil
}
