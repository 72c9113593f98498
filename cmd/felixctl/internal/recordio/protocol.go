package recordio

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kerr"

	kafkaadmin "github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// Target is a topic, with the settings for one listener.
type Target struct {
	*cli.App
	Name        cli.StreamName
	Partitioner string // empty if unknown
	Monitor     *ConnMonitor
}

// Protocol opens topics through one listener.
type Protocol interface {
	NewWriter(context.Context, Target, *ProduceFlags, *AckTracker) (Writer, error)
	NewReader(context.Context, Target, *Printer) (Reader, error)
}

// Commands implements produce and consume.
type Commands struct {
	*cli.App
	Kafka, Native Protocol
	Complete      cobra.CompletionFunc
}

// List returns the commands.
func (a *Commands) List() []*cobra.Command {
	list := a.WithNamespaceFlag(a.produceCommand(), a.consumeCommand())
	for _, cmd := range list {
		cmd.Long += `

As produce or consume, the command prefers Kafka. As pub or sub, it prefers the native protocol. It uses the other
one if that listener is not configured for your tenant, is unreachable or cannot serve the topic.
--brokers may name either listener. --protocol, --transport or a flag of only one protocol fixes the choice.`
		cmd.ValidArgsFunction = a.Complete
		cmd.Flags().String("protocol", "auto", "protocol to use: auto, kafka or native")
		cli.CompleteFlag(cmd, "protocol", "auto", "kafka", "native")
		cli.AliasFlags(cmd, map[string]string{"shard": "partition", "ack": "acks"})
	}
	return cli.ForServer(cli.NativeServer, list...)
}

// requiredProtocols returns a flag that requires Kafka and a flag that requires the native protocol, or "" for none.
func requiredProtocols(cmd *cobra.Command) (kafka, native string, _ error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		given := "--" + f.Name + " " + f.Value.String()
		switch {
		case f.Value.String() == f.DefValue:
		case f.Name == "group", f.Name == "isolation", f.Name == "compression", given == "--acks 1",
			given == "--protocol kafka":
			kafka = given
		case f.Name == "until", f.Name == "id", f.Name == "transport", given == "--protocol native":
			native = given
		}
	})
	if p := cmd.Flag("protocol").Value.String(); p != "auto" && p != "kafka" && p != "native" {
		return "", "", cli.UsageErrorf("invalid --protocol %q: must be one of auto, kafka, native", p)
	}
	if kafka != "" && native != "" {
		return "", "", cli.UsageErrorf("%s requires Kafka, but %s requires the native protocol", kafka, native)
	}
	return kafka, native, nil
}

// open calls try with each usable protocol, in order of preference, until it succeeds.
func (a *Commands) open(cmd *cobra.Command, arg string, try func(Protocol, Target) error) (t Target, err error) {
	kafkaFlag, nativeFlag, err := requiredProtocols(cmd)
	if err != nil {
		return t, err
	}
	var kafka *cli.App
	native := a.App
	if nativeFlag == "" {
		if kafka, native, err = a.Listeners(cmd); err != nil {
			return t, err
		}
	}
	first := cmp.Or(native, kafka)
	if t.Name, err = first.ResolveStream(cmd.Context(), arg); err != nil {
		return t, err
	}
	isTopic := t.Name.Topic() != ""
	// Only Kafka can write the timestamps that records in JSON usually have.
	readsJSON := cmd.Name() == "produce" && cmd.Flag("format").Value.String() == cli.OutputJSON
	preferKafka := cmd.CalledAs() == cmd.Name() || readsJSON
	if kafka != nil && first.Control != nil {
		if s, err := first.Control.ProbeStream(cmd.Context(), t.Name); err == nil {
			isTopic, t.Partitioner = isTopic && s.Durable, s.Partitioner
		}
	}
	order := []*cli.App{native, kafka}
	switch {
	case !isTopic && (kafkaFlag != "" || native == nil):
		return t, cli.UsageErrorf("Kafka clients cannot name %s, or it is an in-memory topic: "+
			"use the native listener, without flags that require Kafka", t.Name)
	case kafkaFlag != "" && kafka == nil:
		return t, cli.UsageErrorf("%s requires the Kafka listener, with credentials for the same tenant", kafkaFlag)
	case kafkaFlag != "":
		order = order[1:]
	case !isTopic:
		order = order[:1]
	case preferKafka:
		slices.Reverse(order)
	}
	protocols := map[*cli.App]Protocol{kafka: a.Kafka, native: a.Native}
	for _, app := range order {
		if app == nil {
			continue
		}
		t.App, t.Monitor = app, NewConnMonitor(app)
		failure := try(protocols[app], t)
		if failure == nil {
			if errors.Is(err, kafkaadmin.ErrUnavailable) {
				a.Warnf("%v; trying the native protocol", err)
			}
			a.Brokers = app.Brokers // for error messages
			return t, nil
		}
		if err == nil || cli.ExitStatusOf(err) == cli.ExitUnreachable {
			err = app.ExplainError(cmd.Context(), failure)
		}
		// The native listener knows every stream, and a listener without SASL must not override its denial. An address
		// at which Kafka has responded is not a native one.
		responded := cli.ExitStatusOf(failure) != cli.ExitUnreachable
		if responded && (app == native || app.Brokers == a.Brokers) {
			break
		}
		if errors.Is(failure, kerr.OffsetOutOfRange) { // both listeners have the same offsets
			break
		}
	}
	return t, err
}
