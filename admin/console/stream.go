package console

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/units"
)

// streamPage is the data of every tab of a stream.
type streamPage struct {
	apitypes.Stream
	Tab  string
	Body any // depends on Tab

	Link                  string
	Topic                 string // empty if Kafka clients cannot use the stream
	MayPublish, MayManage bool
	TailCommand           string

	EffectiveAge, EffectiveSize string
}

func streamName(r *request) string { return r.path("stream") }

func (r *request) loadStream(tab string) (*streamPage, error) {
	namespace, name := r.namespace(), streamName(r)
	p := &streamPage{
		Tab: tab, Link: link("streams", namespace, name),
		MayPublish: r.grants().Allowed(auth.StreamPublish, r.tenant(), namespace, name),
		MayManage:  r.grants().Allowed(auth.StreamManage, r.tenant(), namespace, name),
	}
	if err := r.get(r.namespacePath("streams", name)+"?visible=true", &p.Stream); err != nil {
		return nil, err
	}
	if r.hasTopic(p.Stream) {
		p.Topic = topicName(namespace, name)
	}
	p.EffectiveAge, p.EffectiveSize = effectiveLimits(p.Stream)
	p.TailCommand = readCommand(r, p).String()
	return p, nil
}

func loadTab(tab string) func(*request) (any, error) {
	return func(r *request) (any, error) { return r.loadStream(tab) }
}

// MaxAge returns the age limit as the settings form accepts it.
func (p *streamPage) MaxAge() string {
	return units.FormatLimit(p.Retention.MaxAgeSeconds, units.Seconds)
}

// MaxSize returns the size limit as the settings form accepts it.
func (p *streamPage) MaxSize() string {
	return units.FormatLimit(p.Retention.MaxSizeBytes, units.Bytes)
}

// Size returns the number of readable offsets.
func (s shardState) Size() int64 { return s.End - s.Start }

// Problem returns why the shard cannot be read, or "".
func (s shardState) Problem() string { return messageOf(s.Err) }

// IsLagging reports whether the replica on node is out of sync.
func (s shardState) IsLagging(node string) bool { return slices.Contains(s.Lagging, node) }

type shardList struct {
	Shards     []shardState
	NextCursor string
}

func loadShards(r *request) (any, error) {
	const shardsPerPage = 256
	page, err := r.loadStream("shards")
	if err != nil {
		return nil, err
	}
	src, err := r.source(page.Stream)
	if err != nil {
		return nil, err
	}
	shards, err := src.describe(r.ctx)
	if err != nil {
		return nil, err
	}
	first, err := parseShard(cmp.Or(r.value("cursor"), "0"), len(shards))
	list := shardList{Shards: shards[first:]}
	if len(list.Shards) > shardsPerPage {
		list.Shards, list.NextCursor = list.Shards[:shardsPerPage], strconv.Itoa(int(first)+shardsPerPage)
	}
	page.Body = list
	return page, err
}

type consumerList struct {
	Groups  []consumerRow
	Omitted int // groups that were not examined
}

type consumerRow struct {
	Group, State string
	Shards       int   // with a committed offset
	Lag          int64 // in the shards that are available
}

// loadConsumers finds the Kafka groups that have committed offsets for the stream.
func loadConsumers(r *request) (any, error) {
	const maxGroups = 1000
	page, err := r.loadStream("consumers")
	if err != nil || page.Topic == "" {
		return page, err
	}
	admin, err := r.admin()
	if err != nil {
		return nil, err
	}
	groups, err := admin.ListGroups(r.ctx)
	if err != nil && len(groups) == 0 {
		return nil, err
	}
	ends, _ := admin.ListEndOffsets(r.ctx, page.Topic) // the result can be partial
	names := slices.Sorted(maps.Keys(groups))
	list := consumerList{Omitted: max(0, len(names)-maxGroups)}
	names = names[:len(names)-list.Omitted]
	fetched := admin.FetchManyOffsets(r.ctx, names...)
	for _, name := range names {
		row := consumerRow{Group: name, State: groups[name].State}
		for shard, committed := range fetched[name].Fetched[page.Topic] {
			if end, ok := ends.Lookup(page.Topic, shard); ok && end.Err == nil {
				row.Lag += max(0, end.Offset-committed.At)
			}
			row.Shards++
		}
		if row.Shards > 0 {
			list.Groups = append(list.Groups, row)
		}
	}
	page.Body = list
	return page, nil
}

// changed returns a field's value if it differs from the one that the form was loaded with, and otherwise "".
func changed(r *request, field, ifCleared string) string {
	if r.value(field) == r.value("old_"+field) {
		return ""
	}
	return cmp.Or(r.value(field), ifCleared)
}

func configureCommand(r *request) command {
	return r.scoped(felixctl("stream", "set").arg(streamName(r)).
		flag("replication", changed(r, "replicas", "")).
		flag("consistency", strings.ToLower(changed(r, "consistency", ""))).
		flag("retention-secs", changed(r, "max_age", "default")).
		flag("retention-bytes", changed(r, "max_size", "default")))
}

// configureStream sends only the changed settings, so that it does not undo a concurrent change of the others.
func configureStream(r *request) (outcome, error) {
	patch, err := parseStreamSettings(r)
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
	err = r.rest(http.MethodPatch, r.namespacePath("streams", streamName(r)), patch, nil)
	return outcome{message: "Changed " + strings.Join(changes, ", ") + "."}, err
}

func deleteStreamCommand(r *request) command {
	return r.scoped(felixctl("stream", "rm").arg(streamName(r)).on("yes", true))
}

func deleteStream(r *request) (outcome, error) {
	err := r.rest(http.MethodDelete, r.namespacePath("streams", streamName(r)), nil, nil)
	return outcome{message: "Deleted the stream " + streamName(r) + ".", next: link("streams") + "?ns=" + r.namespace()}, err
}
