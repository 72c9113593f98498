package tenantcmd

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/ids"
)

const presetHelp = `These flags stand for the permissions that common applications need.
A name that ends in * is a prefix.

  --producer TOPIC                  write to a topic
  --consumer TOPIC --group GROUP    read a topic in a consumer group, or consume the queue of that name
  --transactional-id ID             run transactions
  --schema-reader SUBJECT           read the schemas of a subject, such as orders-value
  --schema-writer SUBJECT           read and register them
  --streams APPLICATION_ID          use the group, internal topics and transactional IDs of a Kafka Streams
                                    application; add --consumer and --producer for its inputs and outputs
  --connect GROUP_ID                run Kafka Connect workers with this group.id, the topics GROUP_ID-configs,
                                    GROUP_ID-offsets and GROUP_ID-status, and exactly-once sources; add --producer
                                    for a source connector, or --consumer and --group connect-NAME for a sink`

// presets holds the flags in presetHelp.
type presets struct {
	producer, consumer, groups, transactionalIDs, streams, connect []string
	schemaReader, schemaWriter                                     []string
}

func addPresetFlags(cmd *cobra.Command) *presets {
	p, f := new(presets), cmd.Flags()
	f.StringArrayVar(&p.producer, "producer", nil, "topic to write to (repeatable)")
	f.StringArrayVar(&p.consumer, "consumer", nil, "topic to read (repeatable)")
	f.StringArrayVar(&p.groups, "group", nil, "consumer group to join, or queue to consume (repeatable)")
	f.StringArrayVar(&p.transactionalIDs, "transactional-id", nil, "transactional ID to use (repeatable)")
	f.StringArrayVar(&p.streams, "streams", nil, "application.id of a Kafka Streams application (repeatable)")
	f.StringArrayVar(&p.connect, "connect", nil, "group.id of a Kafka Connect cluster (repeatable)")
	f.StringArrayVar(&p.schemaReader, "schema-reader", nil, "subject whose schemas to read (repeatable)")
	f.StringArrayVar(&p.schemaWriter, "schema-writer", nil, "subject whose schemas to read and register (repeatable)")
	return p
}

// grants returns the presets in the syntax of grantHelp.
func (p *presets) grants() (list []string) {
	// A stream permission also applies to the native protocol, but only an ACL can express most prefixes.
	topic := func(name, streamAction, kafkaAction string) string {
		_, stream, ok := ids.CutNamespace(name)
		wholeNamespace := ok && stream == auth.Any
		switch {
		case name == auth.Any:
			return streamAction + ":*/*"
		case strings.HasSuffix(name, auth.Any) && !wholeNamespace:
			return kafkaAction + ":topic/" + name
		default:
			return streamAction + ":" + name
		}
	}
	for _, name := range p.producer {
		list = append(list, topic(name, "stream.publish", "kafka.write"))
	}
	for _, name := range p.consumer {
		list = append(list, topic(name, "stream.subscribe", "kafka.read"))
	}
	for _, name := range p.groups {
		list = append(list, "kafka.read:group/"+name)
	}
	for _, id := range p.transactionalIDs {
		list = append(list, "kafka.write:txn/"+id)
	}
	for _, id := range p.streams {
		list = append(list, "kafka.read:group/"+id, "kafka.all:topic/"+id+"-*", "kafka.write:txn/"+id+"-*")
	}
	for _, id := range p.connect {
		list = append(list, connectGrants(id)...)
	}
	for _, subject := range p.schemaReader {
		list = append(list, "schema.read:"+subject)
	}
	for _, subject := range p.schemaWriter {
		list = append(list, "schema.read,schema.write:"+subject)
	}
	return list
}

// connectGrants returns the permissions that the workers of a Kafka Connect cluster need for themselves.
func connectGrants(groupID string) []string {
	list := []string{
		"kafka.read:group/" + groupID,
		// With exactly-once sources (KIP-618), the leader writes configs under the first transactional ID, and each
		// task writes records under GROUP_ID-CONNECTOR-TASK.
		"kafka.write:txn/connect-cluster-" + groupID,
		"kafka.write:txn/" + groupID + "-*",
	}
	// A worker creates these topics if they are missing, and otherwise checks that they are compacted. Without
	// kafka.describe_configs it skips that check, and retention could delete its state.
	for _, suffix := range []string{"-configs", "-offsets", "-status"} {
		list = append(list, "kafka.create,kafka.describe_configs,kafka.read,kafka.write:topic/"+groupID+suffix)
	}
	return list
}

// warnIfNoGroup points out the usual mistake. A consumer that assigns itself partitions needs no group.
func (p *presets) warnIfNoGroup(a *cli.App) {
	if len(p.consumer) > 0 && len(p.groups)+len(p.streams) == 0 {
		a.Warnf("--consumer does not allow joining a Kafka consumer group or consuming a queue; add --group GROUP")
	}
}
