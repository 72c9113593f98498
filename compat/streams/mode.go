package streams

import (
	"path/filepath"

	"github.com/felixlog/felix/compat/harness"
)

// Mode selects the implementation of the word count and its guarantee.
type Mode string

// The first two modes are values of Kafka Streams' processing.guarantee.
const (
	AtLeastOnce Mode = "at_least_once"
	ExactlyOnce Mode = "exactly_once_v2"
	// Flink has an EXACTLY_ONCE sink and no internal topics. It runs as one instance that can only be started and killed.
	Flink Mode = "flink"
)

// javaArgs returns the JVM's arguments, ending with the main class.
func (m Mode) javaArgs(o AppOptions) []string {
	name, heap, jars := "streams", "-Xmx192m", harness.KafkaJars()
	if m == Flink {
		name, heap, jars = "flink", "-Xmx384m", filepath.Join(harness.ModuleDir(), ".cache", "flink")
	}
	classpath := filepath.Join(harness.ModuleDir(), "bin", name) + ":" + filepath.Join(jars, "*")
	if o.OldClient {
		classpath = filepath.Join(jars, "streams-4.2", "*") + ":" + classpath
	}
	return []string{heap, "-cp", classpath, "io.felixlog.compat." + name + ".WordCount"}
}
