package console

import (
	"cmp"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/units"
)

const (
	streamPath = "/streams/{ns}/{stream}"

	pageSize = 50
	// maxShards is metadata.MaxPartitionsPerTopic.
	maxShards = 100_000
	// detailTimeout limits requests for optional details, so that a page still loads while a node is down.
	detailTimeout = 2 * time.Second
)

func streamScreens() []screen {
	return []screen{{
		path: "/streams", section: "streams", template: "streams", load: listStreams,
		actions: map[string]action{"create": {command: createStreamCommand, run: createStream}},
	}, {
		path: streamPath + "/shards", section: "streams", template: "stream/*", load: loadShards,
	}, {
		path: streamPath + "/consumers", section: "streams", template: "stream/*", load: loadConsumers,
	}, {
		path: streamPath + "/schedules", section: "streams", template: "stream/*", load: loadSchedules,
		actions: scheduleActions(),
	}, {
		path: streamPath + "/publish", section: "streams", template: "stream/*", load: loadPublish,
		actions: map[string]action{"publish": {command: publishCommand, run: publish}},
	}, {
		path: streamPath + "/settings", section: "streams", template: "stream/*", load: loadSettings,
		actions: map[string]action{
			"configure":    {command: configureCommand, run: configureStream},
			"delete":       {command: deleteStreamCommand, confirm: streamName, run: deleteStream},
			"set-config":   {command: setConfigCommand, run: setConfig},
			"reset-config": {command: resetConfigCommand, run: resetConfig},
			"add-shards":   {command: addShardsCommand, run: addShards},
		},
	}, {
		path: streamPath + "/trim", section: "streams", template: "stream/*", load: loadTrim,
		actions: map[string]action{"trim": {command: trimCommand, confirm: streamName, run: trim}},
	}, {
		path: "/streams/{name}", section: "streams", serve: openStream,
	}}
}

type streamList struct {
	Streams     []streamRow
	NextCursor  string
	MayCreate   bool
	MaySeeSizes bool
}

type streamRow struct {
	apitypes.Stream
	Name, Limits string
	Usage        topicUsage
	Compacted    bool
}

// topicNames returns the names of the streams that Kafka clients can use.
func (r *request) topicNames(streams []apitypes.Stream) (names []string) {
	for _, s := range streams {
		if r.hasTopic(s) {
			names = append(names, nameOf(s))
		}
	}
	return names
}

// allStreams returns the streams whose names contain search.
func (r *request) allStreams(search string) ([]apitypes.Stream, error) {
	return getAll[apitypes.Stream](r, r.tenantPath("streams"), "search", search)
}

func (r *request) pageOfStreams() (page apitypes.Page[apitypes.Stream], _ error) {
	if !r.isSorted() {
		query := url.Values{"limit": {strconv.Itoa(pageSize)}, "search": {r.value("search")}}
		err := r.getPage(r.tenantPath("streams"), query, &page)
		return page, err
	}
	all, err := r.allStreams(r.value("search"))
	usage := measure(r, sortTimeout, false, r.topicNames(all))
	sizes := make(map[string]int64, len(usage))
	for name, u := range usage {
		for _, s := range u.shards {
			sizes[name] += max(s.Bytes, 0) // an offline shard must not hide a large topic
		}
	}
	page.Items, page.NextCursor = largestFirst(r, all, func(s apitypes.Stream) int64 {
		return sizes[nameOf(s)] + s.RemoteBytes
	})
	return page, err
}

func listStreams(r *request) (any, error) {
	page, err := r.pageOfStreams()
	if err != nil {
		return nil, err
	}
	list := streamList{
		NextCursor: page.NextCursor, MayCreate: r.hasAny(auth.StreamManage),
		MaySeeSizes: r.grants().AllowedKafka(auth.KafkaDescribe, auth.KafkaClusterObject, auth.KafkaClusterName),
	}
	topics := r.topicNames(page.Items)
	configs, _ := describeConfigs(r, topics, configCleanup) // the result can be partial
	usage := measureTopics(r, topics...)
	for _, s := range page.Items {
		name := nameOf(s)
		list.Streams = append(list.Streams,
			streamRow{s, name, formatRetention(s), usage[name], configs[name].hasPolicy("compact")})
	}
	return list, nil
}

// effectiveLimits describes the age and size limits that apply to s. They are empty for an in-memory stream.
func effectiveLimits(s apitypes.Stream) (age, size string) {
	e := s.EffectiveRetention
	if e == nil {
		return "", ""
	}
	return describeLimit(units.Seconds, s.Retention.MaxAgeSeconds, e.MaxAgeSeconds),
		describeLimit(units.Bytes, s.Retention.MaxSizeBytes, e.MaxSizeBytes)
}

// describeLimit formats the limit that is in effect, which is negative if there is none. configured is nil if the limit
// is a default.
func describeLimit(q units.Quantity, configured *int64, effective int64) string {
	switch {
	case effective < 0:
		return "unlimited"
	case configured == nil && effective > 0:
		return q.Describe(effective) + " (default)"
	default:
		return q.Describe(effective)
	}
}

func formatRetention(s apitypes.Stream) string {
	switch age, size := effectiveLimits(s); {
	case size == "" || s.EffectiveRetention.MaxSizeBytes == apitypes.Unlimited:
		return age
	case s.EffectiveRetention.MaxAgeSeconds == apitypes.Unlimited:
		return size + " per partition"
	default:
		return age + " or " + size + " per partition"
	}
}

// chosenConsistency returns the level in the create form as a topic config, or "" for the default.
func chosenConsistency(r *request) string {
	if r.value("consistency") == apitypes.ConsistencyAuto {
		return ""
	}
	return strings.ToLower(r.value("consistency"))
}

func createStreamCommand(r *request) command {
	return felixctl("topic", "create").arg(r.value("name")).
		flag("partitions", r.value("shards")).flag("replicas", r.value("replicas")).
		flag("consistency", chosenConsistency(r)).
		flag("retention-secs", r.value("max_age")).flag("retention-bytes", r.value("max_size")).
		on("durable=false", r.value("ephemeral") != "")
}

func createStream(r *request) (outcome, error) {
	settings, err := parseStreamSettings(r)
	if err != nil {
		return outcome{}, err
	}
	namespace, stream := ids.ParseStreamName(r.value("name"))
	if !ids.ValidName(namespace) || slices.Contains([]string{"", ".", ".."}, stream) || !ids.ValidNameChars(stream) {
		return outcome{}, invalid("Enter a name with only letters, digits, dots, hyphens and underscores.")
	}
	s := apitypes.Stream{Namespace: namespace, Stream: stream, Durable: r.value("ephemeral") == ""}
	if nameOf(s) != r.value("name") {
		return outcome{}, invalid("A slash ends the namespace, so this topic would be named %s. "+
			"Enter that, or a name without a slash.", nameOf(s))
	}
	shards, err := parseCount[int32](r, "shards", maxShards)
	if err == nil {
		err = r.confirmShardCount(shards)
	}
	if err != nil {
		return outcome{}, err
	}
	if r.hasTopic(s) {
		err = createTopic(r, nameOf(s), shards, settings)
		err = r.requiring(err, auth.StreamManage, auth.StreamObject, namespace, stream)
	} else {
		err = createNativeStream(r, s, max(int64(shards), 1), settings)
	}
	return outcome{message: "Created the topic " + nameOf(s) + ".", next: link("streams", namespace, stream)}, err
}

// confirmShardCount asks before a topic gets an unusual number of shards, which is more often a typing error.
func (r *request) confirmShardCount(shards int32) error {
	if shards <= kafka.ManyPartitions || r.forced() {
		return nil
	}
	return risky("Do you want %s? Each one uses memory and files on its nodes, and a topic's partitions cannot be "+
		"removed. Most topics need fewer than 100.", plural(int64(shards), "partition"))
}

// parseCount parses a field with a number from 1 to limit. It returns -1, Kafka's "default", if the field is empty.
func parseCount[T int16 | int32](r *request, field string, limit T) (T, error) {
	n, err := r.number(field, -1)
	if err == nil && r.value(field) != "" && (n < 1 || n > int64(limit)) {
		err = invalid("The number of %s must be from 1 to %s.", strings.Replace(field, "shards", "partitions", 1),
			formatCount(int64(limit)))
	}
	return T(n), err
}

// createTopic uses the Kafka protocol, because the REST API has other defaults and fixes the number of shards.
func createTopic(r *request, name string, shards int32, settings apitypes.StreamPatch) (err error) {
	topic := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: shards}
	if topic.ReplicationFactor, err = parseCount[int16](r, "replicas", math.MaxInt16); err != nil {
		return err
	}
	set := func(config, value string) {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: config, Value: &value})
	}
	if seconds := settings.Retention.MaxAgeSeconds.Value; seconds != nil {
		set(configMaxAge, strconv.FormatInt(kafka.RetentionMillis(*seconds), 10))
	}
	if size := settings.Retention.MaxSizeBytes.Value; size != nil {
		set(configMaxSize, strconv.FormatInt(*size, 10))
	}
	if level := chosenConsistency(r); level != "" {
		set(configConsistency, level)
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = []kmsg.CreateTopicsRequestTopic{topic}
	resp, err := callSeed(r, req.RequestWith)
	if err != nil {
		return err
	}
	return kafkaError(resp.Topics[0].ErrorCode, resp.Topics[0].ErrorMessage)
}

// createNativeStream uses the REST API. Like createTopic, it creates a missing namespace.
func createNativeStream(r *request, s apitypes.Stream, shards int64, settings apitypes.StreamPatch) error {
	if err := checkNativeRetention(settings.Retention); err != nil {
		return err
	}
	path, limits := r.tenantPath("namespaces", s.Namespace, "streams"), settings.Retention
	in := apitypes.StreamRequest{
		Stream: s.Stream, Shards: &shards, Durable: s.Durable, ReplicationFactor: settings.ReplicationFactor,
		Retention: &apitypes.Retention{
			MaxAgeSeconds: limits.MaxAgeSeconds.Value, MaxSizeBytes: limits.MaxSizeBytes.Value,
		},
		Consistency: cmp.Or(settings.Consistency, new(apitypes.ConsistencyAuto)), Routing: new("murmur2"),
	}
	if err := r.create(path, in, "topic "+nameOf(s)); statusOf(err) != http.StatusNotFound {
		return err
	}
	err := r.rest(http.MethodPost, r.tenantPath("namespaces"), apitypes.NamespaceRequest{Namespace: s.Namespace}, nil)
	if err != nil {
		return err
	}
	return r.create(path, in, "topic "+nameOf(s))
}

// parseRetention parses a retention limit of a form. It returns nil for the default.
func parseRetention(q units.Quantity, text string) (*int64, error) {
	n, err := q.ParseLimit(cmp.Or(text, "default"), kafka.RetentionWords)
	if n == 0 {
		return nil, err
	}
	// The field's name has no unit. A bare number could be meant as the milliseconds of retention.ms.
	if _, err := strconv.ParseInt(text, 10, 64); err == nil && q.Unit() == units.Seconds.Unit() {
		_, err = units.ParseDuration(text)
		return nil, err
	}
	return &n, nil
}

// checkNativeRetention rejects "unlimited", which only a topic config can express.
func checkNativeRetention(p *apitypes.RetentionPatch) error {
	for _, limit := range []*int64{p.MaxAgeSeconds.Value, p.MaxSizeBytes.Value} {
		if limit != nil && *limit == apitypes.Unlimited {
			return invalid("Only a topic that Kafka clients can use may be unlimited. Enter a limit, or leave it empty.")
		}
	}
	return nil
}

// parseStreamSettings parses the fields that can also be changed later.
func parseStreamSettings(r *request) (p apitypes.StreamPatch, err error) {
	p.Retention = new(apitypes.RetentionPatch)
	if p.Retention.MaxAgeSeconds.Value, err = parseRetention(units.Seconds, r.value("max_age")); err != nil {
		return p, invalid("Maximum age: %s.", err)
	}
	if p.Retention.MaxSizeBytes.Value, err = parseRetention(units.Bytes, r.value("max_size")); err != nil {
		return p, invalid("Maximum size: %s.", err)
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
