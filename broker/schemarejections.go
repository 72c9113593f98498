package broker

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/logsample"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

const rejectionsTimeout = time.Second

var (
	rejectionsMethod = rpc.NewMethod[ids.TopicID, SchemaRejections]("Broker.SchemaRejections", rpc.Control)

	rejectionsDesc = prometheus.NewDesc("felix_topic_schema_rejections_total",
		"Batches and HTTP requests that the topic rejected because of a missing or unregistered schema ID. A node "+
			"reports the 1,000 topics with the most rejections.", []string{"tenant", "topic"}, nil)
)

// SchemaRejections summarizes the writes that a topic has rejected because of their schema IDs. Producers that request
// no acknowledgement never learn of them.
type SchemaRejections struct {
	Count      int64
	LastUnixMs int64
	LastReason string
}

// schemaRejections holds this node's SchemaRejections, and reports them as a prometheus.Collector.
type schemaRejections struct {
	image  func() *metadata.Image
	now    func() time.Time
	logger *zap.Logger // sampled

	mu      sync.Mutex
	byTopic map[ids.TopicID]SchemaRejections
	pruneAt int // the size of byTopic at which deleted topics are removed from it
}

func newSchemaRejections(opts *Options) *schemaRejections {
	return &schemaRejections{
		image: opts.Metadata.Image, now: opts.Now, byTopic: map[ids.TopicID]SchemaRejections{},
		logger: logsample.New(opts.Logger.Named("broker"), 1, budget.RejectionWindow),
	}
}

func (r *schemaRejections) add(t *metadata.Topic, reason string) {
	r.logger.Warn("rejected a write without a valid schema ID", zap.String("tenant", t.Tenant),
		zap.String("stream", t.FullName()), zap.String("reason", reason))
	image, nowMs := r.image(), r.now().UnixMilli()
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.byTopic) >= r.pruneAt {
		maps.DeleteFunc(r.byTopic, func(id ids.TopicID, _ SchemaRejections) bool { return image.TopicByID(id) == nil })
		r.pruneAt = 2 * len(r.byTopic)
	}
	r.byTopic[t.ID] = SchemaRejections{r.byTopic[t.ID].Count + 1, nowMs, reason}
}

func (r *schemaRejections) of(topic ids.TopicID) SchemaRejections {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byTopic[topic]
}

// Describe implements prometheus.Collector.
func (r *schemaRejections) Describe(ch chan<- *prometheus.Desc) { ch <- rejectionsDesc }

// Collect implements prometheus.Collector.
func (r *schemaRejections) Collect(ch chan<- prometheus.Metric) {
	type sample struct {
		topic *metadata.Topic
		count int64
	}
	var samples []sample
	image := r.image()
	r.mu.Lock()
	for id, rejections := range r.byTopic {
		if t := image.TopicByID(id); t != nil {
			samples = append(samples, sample{t, rejections.Count})
		}
	}
	r.mu.Unlock()
	slices.SortFunc(samples, func(a, b sample) int {
		return cmp.Or(cmp.Compare(b.count, a.count), a.topic.ID.Compare(b.topic.ID))
	})
	for _, s := range samples[:min(len(samples), maxReportedTopics)] {
		ch <- prometheus.MustNewConstMetric(rejectionsDesc, prometheus.CounterValue, float64(s.count), s.topic.Tenant,
			s.topic.FullName())
	}
}

// ServeSchemaRejections lets every node read the rejections of b.
func (c Cluster) ServeSchemaRejections(b *Broker) (stop func()) {
	return rejectionsMethod.Handle(c.RPC,
		func(_ context.Context, _ ids.NodeID, topic ids.TopicID) (SchemaRejections, error) {
			return b.schemas.rejections.of(topic), nil
		})
}

// SchemaRejections sums the rejections of a topic since each live broker started. It omits brokers that do not respond
// within a second.
func (c Cluster) SchemaRejections(ctx context.Context, topic ids.TopicID) (total SchemaRejections) {
	ctx, cancel := context.WithTimeout(ctx, rejectionsTimeout)
	defer cancel()
	for r := range rejectionsMethod.Broadcast(ctx, c.RPC, c.Targets(), topic) {
		total.Count += r.Value.Count
		if r.Value.LastUnixMs > total.LastUnixMs {
			total.LastUnixMs, total.LastReason = r.Value.LastUnixMs, r.Value.LastReason
		}
	}
	return total
}
