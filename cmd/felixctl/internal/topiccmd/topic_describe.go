package topiccmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/units"
)

// TopicInfo is the output of "topic describe" for one topic.
type TopicInfo struct {
	Name       string               `json:"topic"`
	ID         string               `json:"id,omitempty"`
	IDBase64   string               `json:"id_base64,omitempty"` // the encoding used by Kafka's tools
	Internal   bool                 `json:"internal"`
	Durable    bool                 `json:"durable"`
	Replicas   int                  `json:"replicas"`
	Routing    string               `json:"routing,omitempty"`
	Configs    kafkaconn.ConfigList `json:"configs"` // as in "topic config"
	Partitions []PartitionInfo      `json:"partitions"`
	MirrorMark

	DeadLetterRoutes apitypes.DeadLetterRoutes `json:"dead_letter_routes,omitzero"` // absent if unknown

	// These are absent if the topic does not validate schema IDs, or without the control API.
	SchemaValidation *apitypes.SchemaValidation `json:"schema_validation,omitempty"`
	SchemaRejections *apitypes.SchemaRejections `json:"schema_rejections,omitempty"`
}

// PartitionInfo describes one partition in the output of "topic describe". Unknown numbers are -1.
type PartitionInfo struct {
	Partition int32   `json:"partition"`
	Leader    int32   `json:"leader"`
	Node      string  `json:"node_id,omitempty"` // of the leader
	Epoch     int32   `json:"leader_epoch"`
	Replicas  []int32 `json:"replicas"`
	InSync    []int32 `json:"in_sync"`
	Start     int64   `json:"log_start_offset"`
	End       int64   `json:"high_watermark"`
	Bytes     int64   `json:"size_bytes"`
	Error     string  `json:"error,omitempty"`

	Tier *PartitionTier `json:"tier,omitempty"` // absent unless the topic is tiered
}

// PartitionTier describes how a partition is divided between the disk and the object store. Unknown numbers are -1.
type PartitionTier struct {
	LocalStart  int64 `json:"local_start_offset"`
	UploadedEnd int64 `json:"uploaded_end_offset"` // also -1 if the store has no records
	RemoteBytes int64 `json:"remote_bytes"`
}

func (a *app) topicDescribeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "describe NAME...", Aliases: []string{"info", "show"},
		Short: "Show a topic's settings, partitions, offsets and sizes", Args: cli.OneToNArgs(0),
		Example: "  felixctl topic describe orders", ValidArgsFunction: kafkaconn.CompleteTopics(a.App),
	}
	nodes := cmd.Flags().Bool("nodes", false,
		"also show the node that leads each partition; requires the control API and node.view on the cluster")
	cmd.RunE = a.withTopicAdmin(func(ctx context.Context, a *topicAdmin, args []string) error {
		topics, err := a.find(ctx, args)
		if err != nil {
			return err
		}
		infos := make([]TopicInfo, len(topics))
		for i, t := range topics {
			if infos[i], err = a.describe(ctx, t); err != nil {
				return err
			}
			a.addTiers(ctx, t, &infos[i])
			a.addSchemaValidation(ctx, t, &infos[i])
			if *nodes || t.detail == nil {
				if err := a.addNodes(ctx, t.name, infos[i].Partitions); err != nil && *nodes {
					a.Warnf("cannot show nodes: %v", err)
				}
			}
		}
		if a.WantsJSON() {
			return a.PrintResult(infos, nil, nil)
		}
		for i, info := range infos {
			if err := a.printTopic(info, i > 0); err != nil {
				return err
			}
		}
		return nil
	})
	return cmd
}

func (a *topicAdmin) describe(ctx context.Context, t *topic) (TopicInfo, error) {
	a.addStream(ctx, t)
	configs, err := a.configs(ctx, t)
	if err != nil {
		return TopicInfo{}, err
	}
	partitions, replicas := t.counts()
	info := TopicInfo{
		Name: t.name.String(), Durable: t.durable(), Replicas: replicas, Routing: t.routing(),
		Configs: configs.Notable(), MirrorMark: newMirrorMark(configs.Get(configMirror).Value),
	}
	if t.stream != nil {
		info.MirrorMark = newMirrorMark(t.stream.Mirror)
		// The caller may lack stream.manage, and the topic may just have been deleted.
		err := a.control.Do(ctx, http.MethodGet, a.control.StreamPath(t.name)+"/dead-letter-routes", nil,
			&info.DeadLetterRoutes)
		if status := cli.ExitStatusOf(err); err != nil && status != cli.ExitRejected && status != cli.ExitNotFound {
			a.Warnf("cannot list the queues that copy dead letters: %v", err)
		}
	}
	if t.detail == nil {
		for p := range int32(partitions) {
			info.Partitions = append(info.Partitions,
				PartitionInfo{Partition: p, Leader: -1, Epoch: -1, Start: -1, End: -1, Bytes: -1})
		}
		return info, nil
	}
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	ranges, sizes, err := measurePartitions(ctx, a.kafka, kadm.TopicDetails{info.Name: *t.detail})
	if err != nil {
		return info, err
	}
	id := ids.TopicID(t.detail.ID)
	info.ID, info.IDBase64, info.Internal = id.String(), id.Base64(), t.detail.IsInternal
	for _, p := range t.detail.Partitions.Sorted() {
		info.Partitions = append(info.Partitions, describePartition(p, ranges, sizes))
	}
	return info, nil
}

// addTiers describes the partitions of a tiered topic. Only Kafka reports the local start, and only the control API
// reports the size in the store.
func (a *topicAdmin) addTiers(ctx context.Context, t *topic, info *TopicInfo) {
	tiered := info.Configs.Get(kafkaconn.ConfigTiered).Value == "true" || t.stream != nil && t.stream.Tiered
	if !tiered {
		return
	}
	var remote apitypes.StreamTier
	if t.stream != nil {
		path := a.control.StreamPath(t.name) + "/tier?visible=true"
		if err := a.control.Do(ctx, http.MethodGet, path, nil, &remote); err != nil {
			a.Warnf("cannot show what is in the object store: %v", err)
		}
	}
	var localStarts kadm.ListedOffsets
	if t.detail != nil {
		ctx, cancel := a.WithKafkaTimeout(ctx)
		defer cancel()
		localStarts, _ = a.kafka.Admin.ListLocalLogStartOffsets(ctx, info.Name) // the result can be partial
	}
	for i := range info.Partitions {
		p := &info.Partitions[i]
		p.Tier = &PartitionTier{LocalStart: -1, UploadedEnd: -1, RemoteBytes: -1}
		if start, ok := localStarts.Lookup(info.Name, p.Partition); ok && start.Err == nil {
			p.Tier.LocalStart = start.Offset
		}
		if i < len(remote.Items) {
			p.Tier.UploadedEnd, p.Tier.RemoteBytes = remote.Items[i].End, remote.Items[i].Bytes
		}
	}
}

// addSchemaValidation describes the schemas that t requires, and the writes that it has rejected.
func (a *topicAdmin) addSchemaValidation(ctx context.Context, t *topic, info *TopicInfo) {
	if t.stream == nil || t.stream.SchemaValidation == nil {
		return
	}
	info.SchemaValidation = t.stream.SchemaValidation
	path := a.control.StreamPath(t.name) + "/schema-rejections?visible=true"
	if err := a.control.Do(ctx, http.MethodGet, path, nil, &info.SchemaRejections); err != nil {
		a.Warnf("cannot count the rejected writes: %v", err)
	}
}

// schemaFields returns the lines for the results of addSchemaValidation.
func (info *TopicInfo) schemaFields() (fields [][]string) {
	if v := info.SchemaValidation; v != nil && v.Key != nil {
		fields = append(fields, []string{"keys require", "a schema of " + v.Key.String()})
	}
	if v := info.SchemaValidation; v != nil && v.Value != nil {
		fields = append(fields, []string{"values require", "a schema of " + v.Value.String()})
	}
	r := info.SchemaRejections
	if r == nil {
		return fields
	}
	fields = append(fields, []string{"rejected writes", fmt.Sprint(r.Count, " since the brokers started")})
	if r.Count > 0 {
		at := time.UnixMilli(r.LastUnixMs).UTC().Format(time.RFC3339)
		fields = append(fields, []string{"last rejection", at + ": " + r.LastReason})
	}
	return fields
}

// addNodes adds the node name of each partition's leader.
func (a *topicAdmin) addNodes(ctx context.Context, name cli.StreamName, partitions []PartitionInfo) error {
	if err := a.requireControl("--nodes"); err != nil {
		return err
	}
	shards, err := a.control.StreamShards(ctx, a.control.Tenant, name.Namespace, name.Stream)
	for _, s := range shards {
		if s.Shard < len(partitions) {
			partitions[s.Shard].Node, partitions[s.Shard].Epoch = s.Leader, int32(s.Generation)
		}
	}
	return err
}

func describePartition(
	p kadm.PartitionDetail, ranges map[kafka.Partition]kafka.LogRange, sizes map[kafka.Partition]int64,
) PartitionInfo {
	key := kafka.Partition{Topic: p.Topic, Index: p.Partition}
	info := PartitionInfo{
		Partition: p.Partition, Leader: p.Leader, Epoch: p.LeaderEpoch, Replicas: p.Replicas, InSync: p.ISR, Start: -1,
		End: -1, Bytes: -1,
	}
	if s := kafka.LookupLogRange(ranges, key); s.Err == nil {
		info.Start, info.End = s.Start, s.End
	} else {
		info.Error = s.Err.Error()
	}
	if p.Err != nil {
		info.Error = p.Err.Error()
	}
	if size, ok := sizes[key]; ok {
		info.Bytes = size
	}
	return info
}

func (a *app) printTopic(info TopicInfo, separator bool) error {
	fields := slices.DeleteFunc([][]string{
		{"topic", info.Name},
		{"id", info.ID},
		{"state", info.state()},
		{"partitions", fmt.Sprint(len(info.Partitions))},
		{"replicas", fmt.Sprint(info.Replicas)},
		{"durable", cli.YesNo(info.Durable)},
		{"routing", info.Routing},
	}, func(field []string) bool { return field[1] == "" })
	for _, e := range info.Configs {
		fields = append(fields, []string{cmp.Or(kafkaconn.ConfigLabels[e.Name], e.Name), info.Configs.Effective(e)})
	}
	fields = append(fields, info.schemaFields()...)
	for _, r := range info.DeadLetterRoutes.Into {
		source := cmp.Or(r.Source, "any topic (Kafka group config)")
		fields = append(fields, []string{"dead letters from", fmt.Sprintf("queue %s on %s", r.Group, source)})
	}
	for _, r := range info.DeadLetterRoutes.OutOf {
		fields = append(fields, []string{"dead letters to", fmt.Sprintf("%s, from queue %s", r.Target, r.Group)})
	}
	if err := errors.Join(a.PrintSeparator(separator), a.PrintFields(fields), a.PrintSeparator(true)); err != nil {
		return err
	}
	header := []string{"PARTITION", "LEADER", "EPOCH", "REPLICAS", "IN SYNC", "START"}
	if len(info.Partitions) > 0 && info.Partitions[0].Tier != nil {
		header = append(header, "LOCAL START", "UPLOADED END", "HIGH WATERMARK", "LOCAL SIZE", "REMOTE SIZE")
	} else {
		header = append(header, "HIGH WATERMARK", "SIZE")
	}
	rows, failures := make([][]string, len(info.Partitions)), make([]string, len(info.Partitions))
	nodes := make([]string, len(rows))
	for i, p := range info.Partitions {
		rows[i] = []string{
			fmt.Sprint(p.Partition), cli.IntOrDash(int64(p.Leader)), cli.IntOrDash(int64(p.Epoch)),
			cli.OrDash(cli.JoinCommas(p.Replicas)), cli.OrDash(cli.JoinCommas(p.InSync)), cli.IntOrDash(p.Start),
		}
		if t := p.Tier; t != nil {
			rows[i] = append(rows[i], cli.IntOrDash(t.LocalStart), cli.IntOrDash(t.UploadedEnd), cli.IntOrDash(p.End),
				units.FormatBytes(p.Bytes), units.FormatBytes(t.RemoteBytes))
		} else {
			rows[i] = append(rows[i], cli.IntOrDash(p.End), units.FormatBytes(p.Bytes))
		}
		nodes[i], failures[i] = p.Node, p.Error
	}
	header, rows = cli.WithOptionalColumn(header, rows, "NODE", nodes)
	header, rows = cli.WithOptionalColumn(header, rows, "ERROR", failures)
	return a.PrintTable(header, rows)
}
