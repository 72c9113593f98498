package admincmd

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/ids"
)

const presetHelp = `These flags stand for the permissions that common applications need. A name that ends in * is a prefix.

  --producer TOPIC                  write to a topic
  --consumer TOPIC --group GROUP    read a topic in a consumer group, or consume the queue of that name
  --transactional-id ID             run transactions
  --schema-reader SUBJECT           read the schemas of a subject, such as orders-value
  --schema-writer SUBJECT           read and register them
  --streams APPLICATION_ID          use the group, internal topics and transactional IDs of a Kafka Streams
                                    application; add --consumer and --producer for its inputs and outputs`

// presets holds the flags in presetHelp.
type presets struct {
	producer, consumer, groups, transactionalIDs, streams []string
	schemaReader, schemaWriter                            []string
}

func addPresetFlags(cmd *cobra.Command) *presets {
	p, f := new(presets), cmd.Flags()
	f.StringArrayVar(&p.producer, "producer", nil, "topic to write to (repeatable)")
	f.StringArrayVar(&p.consumer, "consumer", nil, "topic to read (repeatable)")
	f.StringArrayVar(&p.groups, "group", nil, "consumer group to join, or queue to consume (repeatable)")
	f.StringArrayVar(&p.transactionalIDs, "transactional-id", nil, "transactional ID to use (repeatable)")
	f.StringArrayVar(&p.streams, "streams", nil, "application.id of a Kafka Streams application (repeatable)")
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
	for _, subject := range p.schemaReader {
		list = append(list, "schema.read:"+subject)
	}
	for _, subject := range p.schemaWriter {
		list = append(list, "schema.read,schema.write:"+subject)
	}
	return list
}

// warnIfNoGroup points out the usual mistake. A consumer that assigns itself partitions needs no group.
func (p *presets) warnIfNoGroup(a *cli.App) {
	if len(p.consumer) > 0 && len(p.groups)+len(p.streams) == 0 {
		a.Warnf("--consumer does not allow joining a Kafka consumer group or consuming a queue; add --group GROUP")
	}
}
