package deploy

import (
	"bufio"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

const (
	devImage    = "felix-dev:8.0.0"
	readyPhrase = "Transitioning from RECOVERY to RUNNING"
)

var shellError = regexp.MustCompile(`(?m)(not found|Permission denied|No such file or directory)$`)

func testTestcontainers(t *testing.T) {
	t.Setenv("TESTCONTAINERS_RYUK_DISABLED", "true") // Ryuk and Java's checks would need a registry
	t.Setenv("TESTCONTAINERS_CHECKS_DISABLE", "true")
	t.Setenv("TESTCONTAINERS_HOST_OVERRIDE", "127.0.0.1") // the test itself may run in a container
	t.Setenv("TESTCONTAINERS_CONNECTION_MODE", "docker_host")
	for language, program := range map[string]string{
		"Go":     "../bin/testcontainers-go",
		"Java":   "java -cp ../.cache/testcontainers-java/*:../bin/testcontainers-java Start",
		"Node":   "node testcontainers/node/start.js",
		"Python": "../.cache/testcontainers-python/bin/python testcontainers/python/start.py",
	} {
		t.Run(language, func(t *testing.T) {
			defer removeContainers(t)
			testModule(t, program)
		})
	}
	t.Run("FailedStartEndsTheContainer", func(t *testing.T) {
		out := sh(t, "podman run -e KAFKA_CREATE_TOPICS=orders "+devImage+
			" sh -c /etc/kafka/docker/run 2>&1 || echo status=$?")
		explained := strings.Contains(out, "KAFKA_CREATE_TOPICS") && strings.Contains(out, "status=2")
		if !explained || strings.Contains(out, readyPhrase) {
			t.Errorf("got %q, want only the cause and status 2", out)
		}
	})
}

// testModule checks each container that a program starts. See testcontainers/doc.go.
func testModule(t *testing.T, program string) {
	cmd := exec.CommandContext(t.Context(), "timeout", strings.Fields("180 "+program+" "+devImage)...)
	cmd.Stderr = t.Output()
	in, err := cmd.StdinPipe()
	check(t, err)
	out, err := cmd.StdoutPipe()
	check(t, err)
	check(t, cmd.Start())
	started := 0
	for lines := bufio.NewScanner(out); lines.Scan(); {
		var name, id, addr string
		if _, err := fmt.Sscanf(lines.Text(), "started %s %s %s", &name, &id, &addr); err != nil {
			continue
		}
		started++
		t.Run(name, func(t *testing.T) {
			testModuleContainer(t, id, addr, strings.HasSuffix(name, "-listener"))
		})
		_, _ = fmt.Fprintln(in) // Wait reports a program that has failed
	}
	check(t, cmd.Wait())
	if started == 0 {
		t.Error("the program started no container")
	}
}

func testModuleContainer(t *testing.T, id, addr string, hasListener bool) {
	kcat := "kcat -t greetings -b " + addr
	sh(t, "echo hello | "+kcat+" -P")
	expectOutput(t, "hello", kcat+" -C -c 1")
	expectOutput(t, "greetings", "podman exec "+id+" felixctl topic list")
	if hasListener {
		exchangeRecords(t, "modules", "kafka:19092", addr)
	}
	if log := sh(t, "podman logs "+id+" 2>&1"); shellError.MatchString(log) {
		t.Errorf("a command in the module's script failed:\n%s", log)
	}

	sh(t, "podman stop "+id)
	expectOutput(t, "status=0", "podman inspect -f 'status={{.State.ExitCode}}' "+id)
	expectOutput(t, "drain complete", "podman logs --tail=1 "+id)
	sh(t, "podman start "+id)
	await(t, "2", "sh", "-c", "podman logs "+id+" | grep -c '"+readyPhrase+"'")
	expectOutput(t, "hello", kcat+" -C -c 1")
}
