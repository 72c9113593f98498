package console

import (
	"cmp"
	"encoding/json/v2"
	"fmt"
	"math"
	"net/http"
	"reflect"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/units"
)

// streamSettings is the body of the settings tab.
type streamSettings struct {
	Usage       topicUsage
	Configs     topicConfigs
	ConfigError string
	TopicID     string  // empty if it is unknown
	Deletion    preview // if the user may manage the stream
}

func loadSettings(r *request) (any, error) {
	page, err := r.loadStream("settings")
	if err != nil {
		return nil, err
	}
	var s streamSettings
	if page.Topic != "" {
		configs, err := describeConfigs(r, []string{page.Topic})
		s.Usage, s.Configs, s.ConfigError = measureTopics(r, page.Topic)[page.Topic], configs[page.Topic], messageOf(err)
		if id := ids.TopicID(s.Usage.id); !id.IsZero() {
			s.TopicID = id.String()
		}
	} else if page.Durable {
		s.Usage = measureNative(r, page)
	}
	if c := s.Configs.Find(configConsistency); c != nil && c.Value == "" { // the default depends on the replicas
		c.Value = strings.ToLower(page.Consistency)
	}
	if page.MayManage {
		var out apitypes.TopicDeletion
		s.Deletion = r.dryRun(r.streamAction("delete"), apitypes.Guard{}, &out, &out.Effect, &out.Request)
		if s.TopicID = cmp.Or(s.TopicID, out.Request.TopicID); page.Tiered {
			s.Deletion.Summary += ". It also deletes the topic's " + units.FormatBytes(page.RemoteBytes) + " in the object store"
		}
	}
	page.Body = s
	return page, nil
}

// measureNative is like measureTopics for a stream without a topic. The native protocol does not report sizes.
func measureNative(r *request, page *streamPage) (usage topicUsage) {
	defer r.limitTimeTo(detailTimeout)()
	src, err := r.source(page.Stream)
	if err != nil {
		return usage
	}
	shards, _ := src.describe(r.ctx) // without shards, the totals are unknown
	for _, s := range shards {
		if s.Err != nil {
			return topicUsage{}
		}
		usage.shards = append(usage.shards, shardUsage{s.Start, s.End, unknown})
	}
	return usage
}

func addShardsCommand(r *request) command {
	return topicCommand(r, "add-partitions").flag("count", cmp.Or(r.value("shards"), "2")) // the lowest total
}

// addShards raises the number of shards to the total in the form.
func addShards(r *request) (outcome, error) {
	page, err := loadTopic(r, "settings")
	if err != nil {
		return outcome{}, err
	}
	seen := r.value("topic_id")
	if seen != "" && seen != ids.TopicID(measureTopics(r, page.Topic)[page.Topic].id).String() {
		return outcome{}, invalid("The topic was deleted and created again since this page was loaded. Check it again.")
	}
	total, err := parseCount[int32](r, "shards", math.MaxInt32)
	if err == nil {
		err = r.confirmShardCount(total)
	}
	if err != nil {
		return outcome{}, err
	}
	req := kmsg.NewPtrCreatePartitionsRequest()
	req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: page.Topic, Count: total}}
	resp, err := callSeed(r, req.RequestWith)
	if err != nil {
		return outcome{}, err
	}
	message := fmt.Sprintf("The topic %s now has %s.", page.Name, plural(int64(total), "partition"))
	return outcome{message: message, next: page.Link + "/shards"},
		kafkaError(resp.Topics[0].ErrorCode, resp.Topics[0].ErrorMessage)
}

// changed returns a field's value if it differs from the one that the form was loaded with, and otherwise "".
func changed(r *request, field, ifCleared string) string {
	if r.value(field) == r.value("old_"+field) {
		return ""
	}
	return cmp.Or(r.value(field), ifCleared)
}

func configureCommand(r *request) command {
	return topicCommand(r, "set").
		flag("replicas", changed(r, "replicas", "")).
		flag("consistency", strings.ToLower(changed(r, "consistency", ""))).
		flag("retention-secs", changed(r, "max_age", "default")).
		flag("retention-bytes", changed(r, "max_size", "default")).on("yes", r.forced())
}

// configureStream sends only the changed settings, so that it does not undo a concurrent change of the others.
func configureStream(r *request) (outcome, error) {
	patch, err := parseStreamSettings(r)
	if err == nil {
		err = checkNativeRetention(patch.Retention)
	}
	if err != nil {
		return outcome{}, err
	}
	var changes []string
	isChanged := func(field, label string) bool {
		if changed(r, field, "default") == "" {
			return false
		}
		if old := r.value("old_" + field); old != "" {
			label += " from " + old
		}
		changes = append(changes, label+" to "+cmp.Or(r.value(field), "default"))
		return true
	}
	if !isChanged("replicas", "the replicas") {
		patch.ReplicationFactor = nil
	}
	if !isChanged("consistency", "the consistency") {
		patch.Consistency = nil
	}
	patch.Retention.MaxAgeSeconds.Present = isChanged("max_age", "the maximum age")
	patch.Retention.MaxSizeBytes.Present = isChanged("max_size", "the maximum size")
	if !patch.Retention.MaxAgeSeconds.Present && !patch.Retention.MaxSizeBytes.Present {
		patch.Retention = nil
	}
	if len(changes) == 0 {
		return outcome{}, invalid("No setting was changed.")
	}
	err = r.changeTopic(apitypes.TopicChangeRequest{Settings: (*apitypes.StreamSettings)(&patch)})
	return outcome{message: "Changed " + strings.Join(changes, ", ") + "."}, err
}

// changeTopic applies req to the topic that the form has shown. If that may delete records or jobs, it first shows
// their number, and fails unless the form is forced.
func (r *request) changeTopic(req apitypes.TopicChangeRequest) error {
	req.TopicID = r.value("topic_id")
	var out apitypes.TopicChange
	if err := r.rest(http.MethodPost, r.streamAction("change")+"?dry_run=true", req, &out); err != nil {
		return err
	}
	if out.UnfinishedJobs == 0 && out.Records == 0 {
		return r.rest(http.MethodPost, r.streamAction("change"), out.Request, nil)
	}
	// The limits are those of the warning that the user has read, and count only for the same change.
	var warned apitypes.TopicChangeRequest
	if r.forced() && json.Unmarshal([]byte(r.raw("warned")), &warned) == nil &&
		reflect.DeepEqual(warned.Configs, out.Request.Configs) && reflect.DeepEqual(warned.Settings, out.Request.Settings) {
		return r.rest(http.MethodPost, r.streamAction("change"), warned, nil)
	}
	text, err := json.Marshal(out.Request, json.Deterministic(true))
	return cmp.Or(err, error(&warning{risky("This would %s.", out.Summary), string(text)}))
}

func deleteStreamCommand(r *request) command {
	return topicCommand(r, "delete").on("yes", true)
}

func deleteStream(r *request) (outcome, error) {
	var req apitypes.TopicDeletionRequest
	if err := r.previewed(&req); err != nil {
		return outcome{}, err
	}
	err := r.rest(http.MethodPost, r.streamAction("delete"), req, nil)
	return outcome{message: "Deleted the topic " + streamName(r) + ".", next: link("streams")}, err
}
