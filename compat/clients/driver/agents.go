package driver

import (
	"context"
	"os"
	"path/filepath"
	"strings"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/harness"
)

// Opener pairs a client's name with the function that starts its agent.
type Opener struct {
	Name string
	Open func(context.Context) (*Client, error)
}

// All lists every client under test.
var All = []Opener{
	{"kcat", Kcat},
	{"franz-go", Franz},
	{"librdkafka 1", Rdkafka1},
	{"librdkafka 2", Rdkafka2},
	{"java", Java},
	{"confluent-kafka", ConfluentPython},
	{"kafka-python", KafkaPython},
	{"aiokafka", Aiokafka},
	{"kafkajs", Kafkajs},
	{"sarama", Sarama},
	{"kafka-go", KafkaGo},
}

// Limitations shared by several libraries.
const (
	noCooperative = "no cooperative-sticky assignor"
	noStatic      = "no static members"
)

// StartProcess starts the named client's agent as a child process, so that the caller can kill it.
func StartProcess(ctx context.Context, name string) (*Client, error) {
	if _, builtin := builtinAgents[name]; builtin {
		program, err := os.Executable()
		if err != nil {
			return nil, err
		}
		return start(ctx, name, program, serveFlag+name)
	}
	for _, o := range All {
		if o.Name == name {
			return o.Open(ctx)
		}
	}
	return nil, agent.ErrUnsupported
}

// builtinAgents are the agents without their own executable. StartProcess re-executes the current binary to run them.
var builtinAgents = map[string]agent.Library{"franz-go": franz{}, "kcat": kcat{}}

// serveFlag, followed by a client name, makes MaybeServe run that client's agent.
const serveFlag = "-serve="

// MaybeServe runs an agent and exits if this process was started by StartProcess. Otherwise it does nothing. Call it
// first in main or TestMain.
func MaybeServe() {
	if len(os.Args) != 2 {
		return
	}
	name, hasFlag := strings.CutPrefix(os.Args[1], serveFlag)
	library, known := builtinAgents[name]
	if !hasFlag || !known {
		return
	}
	if err := agent.Serve(os.Stdin, os.Stdout, library); err != nil {
		_, _ = os.Stderr.WriteString(err.Error() + "\n") // appears in Client.Log
		os.Exit(1)
	}
	os.Exit(0)
}

func startPython(ctx context.Context, name, library string, f Features) (*Client, error) {
	dir := harness.ModuleDir()
	c, err := start(ctx, name, filepath.Join(dir, ".cache", "venv", "bin", "python"), filepath.Join(dir, "clients", "python", "agent.py"), library)
	if err != nil {
		return nil, err
	}
	c.Features = f
	return c, nil
}

// ConfluentPython starts the agent for confluent-kafka, the Python binding of librdkafka.
func ConfluentPython(ctx context.Context) (*Client, error) {
	return startPython(ctx, "confluent-kafka", "confluent", Features{})
}

// KafkaPython starts the agent for kafka-python.
func KafkaPython(ctx context.Context) (*Client, error) {
	return startPython(ctx, "kafka-python", "kafkapython", Features{Xerial: true, NoNullHeader: true, NoEmptyPair: true})
}

// Aiokafka starts the agent for aiokafka.
func Aiokafka(ctx context.Context) (*Client, error) {
	return startPython(ctx, "aiokafka", "aiokafka", Features{Xerial: true, NoEmptyPair: true, NoCooperative: noCooperative})
}

// Kafkajs starts the agent for kafkajs.
func Kafkajs(ctx context.Context) (*Client, error) {
	c, err := start(ctx, "kafkajs", "node", filepath.Join(harness.ModuleDir(), "clients", "node", "agent.js"))
	if err != nil {
		return nil, err
	}
	c.Features = Features{
		NoTail: true, GroupsOnly: true, HeaderMap: true, NoNullHeader: true, FutureIsEnd: true, NoStatic: noStatic, NoCooperative: noCooperative,
	}
	return c, nil
}

// Sarama starts the agent for sarama.
func Sarama(ctx context.Context) (*Client, error) {
	return startBinary(ctx, "sarama", Features{Xerial: true, NoCooperative: noCooperative})
}

// KafkaGo starts the agent for kafka-go.
func KafkaGo(ctx context.Context) (*Client, error) {
	return startBinary(ctx, "kafka-go", Features{
		Xerial: true, EmptyIsNull: true, ShowsControl: true, NoAppendTime: true, OldSubscriptions: true,
		NoIdempotence: "no idempotent producer", NoStatic: noStatic, NoCooperative: noCooperative,
	})
}

// startBinary starts an agent that compat/install.sh has built into compat/bin.
func startBinary(ctx context.Context, name string, f Features) (*Client, error) {
	file := map[string]string{"sarama": "sarama", "kafka-go": "kafkago"}[name]
	c, err := start(ctx, name, filepath.Join(harness.ModuleDir(), "bin", file))
	if err != nil {
		return nil, err
	}
	c.Features = f
	return c, nil
}
