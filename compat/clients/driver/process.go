package driver

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/felixlog/felix/compat/harness"
)

// Rdkafka1 starts the agent for librdkafka 1.9.
func Rdkafka1(ctx context.Context) (*Client, error) {
	return start(ctx, "librdkafka 1", filepath.Join(harness.ModuleDir(), "bin", "rdkafka1"))
}

// Rdkafka2 starts the agent for librdkafka 2.x.
func Rdkafka2(ctx context.Context) (*Client, error) {
	return start(ctx, "librdkafka 2", filepath.Join(harness.ModuleDir(), "bin", "rdkafka2"))
}

// Java starts the agent for the Apache Kafka Java clients.
func Java(ctx context.Context) (*Client, error) {
	// TestFetchSessions looks for fetch session errors, which the client only logs, at info level.
	c, err := start(ctx, "java", "java", append(JVMFlags(),
		"-Dorg.slf4j.simpleLogger.log.org.apache.kafka.clients.FetchSessionHandler=info",
		"-Xmx512m", "-cp", JavaClasspath(), "io.felixlog.compat.Agent")...)
	if err != nil {
		return nil, err
	}
	c.Features = Features{Xerial: true}
	return c, nil
}

// JVMFlags returns flags that reduce the memory use and startup time of a short-lived JVM.
func JVMFlags() []string {
	return []string{
		"-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
		"-XX:-UsePerfData", // a JVM prints a warning on standard output if another one has locked its file
	}
}

// JavaClasspath returns a class path with the Java agent and the Apache Kafka jars.
func JavaClasspath() string {
	return filepath.Join(harness.ModuleDir(), "bin", "java") + ":" + filepath.Join(harness.KafkaJars(), "*")
}

// exitGrace is how long an agent may take to exit before it is killed.
const exitGrace = 10 * time.Second

// start runs an agent as a child process.
func start(ctx context.Context, name, program string, args ...string) (*Client, error) {
	logFile, err := os.CreateTemp("", "client-*.log")
	if err != nil {
		return nil, err
	}
	defer func() { _ = logFile.Close() }() // the child has its own descriptor
	cmd := exec.Command(program, args...)
	cmd.Stderr = logFile
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("%s (compat/install.sh builds the clients): %w", name, err)
	}
	wait := func() error {
		timer := time.AfterFunc(exitGrace, func() { _ = cmd.Process.Kill() })
		defer timer.Stop()
		return cmd.Wait()
	}
	c, err := open(ctx, name, in, out, wait, logFile.Name())
	if err != nil {
		return nil, err
	}
	c.kill = cmd.Process.Kill
	return c, nil
}
