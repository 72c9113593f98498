package console

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/units"
)

const (
	streamPath = "/streams/{ns}/{stream}"

	pageSize = 50
	// detailTimeout limits requests for optional details, so that a page still loads while a node is down.
	detailTimeout = 2 * time.Second
)

func streamScreens() []screen {
	return []screen{{
		path: "/streams", section: "streams", template: "streams", load: listStreams,
		actions: map[string]action{"create": {command: createStreamCommand, run: createStream}},
	}, {
		path: streamPath + "/shards", section: "streams", template: "stream", load: loadShards,
	}, {
		path: streamPath + "/consumers", section: "streams", template: "stream", load: loadConsumers,
	}, {
		path: streamPath + "/publish", section: "streams", template: "stream", load: loadTab("publish"),
		actions: map[string]action{"publish": {command: publishCommand, run: publish}},
	}, {
		path: streamPath + "/settings", section: "streams", template: "stream", load: loadTab("settings"),
		actions: map[string]action{
			"configure": {command: configureCommand, run: configureStream},
			"delete":    {command: deleteStreamCommand, confirm: streamName, run: deleteStream},
		},
	}}
}

type streamList struct {
	Streams    []streamRow
	NextCursor string
	MayCreate  bool
}

type streamRow struct {
	apitypes.Stream
	Limits  string
	Records int64 // -1 if unknown
}

func listStreams(r *request) (any, error) {
	query := url.Values{"visible": {"true"}, "limit": {strconv.Itoa(pageSize)}, "search": {r.value("search")}}
	if cursor := r.value("cursor"); cursor != "" {
		query.Set("cursor", cursor)
	}
	var page apitypes.Page[apitypes.Stream]
	err := r.get(r.namespacePath("streams")+"?"+query.Encode(), &page)
	if err != nil && statusOf(err) != http.StatusForbidden { // the user may have access to another namespace
		return nil, err
	}
	list := streamList{NextCursor: page.NextCursor}
	list.MayCreate = r.hasAny(auth.StreamManage)
	counts := r.countRecords(page.Items)
	for _, s := range page.Items {
		list.Streams = append(list.Streams, streamRow{s, formatRetention(s), counts(s)})
	}
	return list, nil
}

// countRecords returns a function that reports the length of each stream's offset ranges, or -1.
func (r *request) countRecords(streams []apitypes.Stream) func(apitypes.Stream) int64 {
	var topics []string
	for _, s := range streams {
		if r.hasTopic(s) && r.grants().Allowed(auth.StreamSubscribe, s.TenantID, s.Namespace, s.Stream) {
			topics = append(topics, topicName(s.Namespace, s.Stream))
		}
	}
	var starts, ends kadm.ListedOffsets
	if admin, err := r.admin(); err == nil && len(topics) > 0 {
		ctx, cancel := context.WithTimeout(r.ctx, detailTimeout)
		defer cancel()
		starts, _ = admin.ListStartOffsets(ctx, topics...) // the results can be partial
		ends, _ = admin.ListEndOffsets(ctx, topics...)
	}
	return func(s apitypes.Stream) (total int64) {
		for shard := range int32(s.Shards) { //nolint:gosec // the API limits the number of shards
			start, hasStart := starts.Lookup(topicName(s.Namespace, s.Stream), shard)
			end, hasEnd := ends.Lookup(start.Topic, shard)
			if !hasStart || !hasEnd || start.Err != nil || end.Err != nil {
				return -1
			}
			total += end.Offset - start.Offset
		}
		return total
	}
}

// effectiveLimits describes the age and size limits that apply to s. They are empty for an in-memory stream.
func effectiveLimits(s apitypes.Stream) (age, size string) {
	e := s.EffectiveRetention
	if e == nil {
		return "", ""
	}
	formatSeconds := func(n int64) string { return units.FormatLimit(&n, units.Seconds) }
	return units.DescribeLimit(s.Retention.MaxAgeSeconds, e.MaxAgeSeconds, formatSeconds),
		units.DescribeLimit(s.Retention.MaxSizeBytes, e.MaxSizeBytes, formatBytes)
}

func formatRetention(s apitypes.Stream) string {
	switch age, size := effectiveLimits(s); {
	case size == "" || s.EffectiveRetention.MaxSizeBytes == apitypes.Unlimited:
		return age
	case s.EffectiveRetention.MaxAgeSeconds == apitypes.Unlimited:
		return size + " per shard"
	default:
		return age + " or " + size + " per shard"
	}
}

func createStreamCommand(r *request) command {
	return r.scoped(felixctl("stream", "create").arg(r.value("name")).
		flag("shards", r.value("shards")).flag("replication", r.value("replicas")).
		flag("consistency", strings.ToLower(r.value("consistency"))).
		flag("retention-secs", r.value("max_age")).flag("retention-bytes", r.value("max_size")).
		on("durable=false", r.value("ephemeral") != ""))
}

func createStream(r *request) (outcome, error) {
	settings, err := parseStreamSettings(r)
	if err != nil {
		return outcome{}, err
	}
	shards, err := r.number("shards", 1)
	if err != nil {
		return outcome{}, err
	}
	name := r.value("name")
	err = r.rest(http.MethodPost, r.namespacePath("streams"), apitypes.StreamRequest{
		Stream: name, Shards: &shards, Durable: r.value("ephemeral") == "",
		ReplicationFactor: settings.ReplicationFactor,
		Retention: &apitypes.Retention{
			MaxAgeSeconds: settings.Retention.MaxAgeSeconds.Value, MaxSizeBytes: settings.Retention.MaxSizeBytes.Value,
		},
		Consistency: cmp.Or(settings.Consistency, new(apitypes.ConsistencyAuto)),
	}, nil)
	return outcome{message: "Created the stream " + name + ".", next: link("streams", r.namespace(), name)}, err
}

// parseStreamSettings parses the fields that can also be changed later.
func parseStreamSettings(r *request) (p apitypes.StreamPatch, err error) {
	p.Retention = new(apitypes.RetentionPatch)
	if p.Retention.MaxAgeSeconds.Value, err = units.ParseLimit(r.value("max_age"), units.Seconds); err != nil {
		return p, invalid("Invalid maximum age: %s", err)
	}
	if p.Retention.MaxSizeBytes.Value, err = units.ParseLimit(r.value("max_size"), units.Bytes); err != nil {
		return p, invalid("Invalid maximum size: %s", err)
	}
	if consistency := r.value("consistency"); consistency != "" {
		p.Consistency = &consistency
	}
	replicas, err := r.number("replicas", 0)
	if r.value("replicas") != "" {
		p.ReplicationFactor = &replicas
	}
	return p, err
}
