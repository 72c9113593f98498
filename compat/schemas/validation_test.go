package schemas

import (
	"os/exec"
	"path/filepath"
	"testing"
)

func TestTopicsAcceptOnlyTheSchemaIDsOfTheirSubjects(t *testing.T) {
	c := startCluster(t)
	kafkaClient, err := filepath.Glob("../.cache/kafka-*/lib/kafka-clients-*.jar")
	if err != nil || len(kafkaClient) == 0 {
		t.Fatalf("no Kafka client for Java: run install.sh: %v", err)
	}
	for program, args := range map[string][]string{
		"java":                      {"-cp", kafkaClient[0] + ":../.cache/schemas/*", "Validation.java"},
		"../.cache/venv/bin/python": {"validation.py"},
	} {
		t.Run(filepath.Base(program), func(t *testing.T) {
			args := append(args, c.Bootstrap(), "http://"+c.Addrs("schema-registry")[0])
			if out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
		})
	}
}
