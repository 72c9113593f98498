package kafkaimage

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func TestDataGoesToKafkasVolumeOnlyIfNothingElseIsThere(t *testing.T) {
	anonymous := "/volumes/" + strings.Repeat("a", 64) + "/_data"
	for name, tc := range map[string]struct {
		files         string
		source        string // of the mount at the node's own directory
		isSet         bool
		want, warning string
	}{
		"new volume":              {files: "kafka/.gitkeep kafka/lost+found/a", source: anonymous, want: "kafka/felix"},
		"no volume of its own":    {want: "kafka/felix"},
		"restarted container":     {files: "own/dev/token own/backups/a kafka/felix/raft/a", want: "kafka/felix"},
		"volume added afterwards": {files: "kafka/felix/meta/a", source: "/volumes/data/_data", want: "kafka/felix"},
		"named volume":            {source: "/volumes/data/_data", want: "own", warning: "is unused:"},
		"earlier release's data":  {files: "own/shards/a", source: anonymous, want: "own", warning: "is unused:"},
		"directory that is set":   {isSet: true, want: "own", warning: "is unused:"},
		"Kafka's data":            {files: "kafka/meta.properties", want: "own", warning: "another broker"},
		"Bitnami's data":          {files: "kafka/kafka/data/meta.properties", want: "own", warning: "another broker"},
		"Redpanda's data":         {files: "kafka/pid.lock", want: "own", warning: "another broker"},
	} {
		root := t.TempDir()
		own, volume, m := filepath.Join(root, "own"), filepath.Join(root, "kafka"), mounts{}
		for _, file := range append(strings.Fields(tc.files), "own/.keep", "kafka/.keep") {
			testutil.Must(t, os.MkdirAll(filepath.Dir(filepath.Join(root, file)), 0o700))
			testutil.Must(t, os.WriteFile(filepath.Join(root, file), nil, 0o600))
		}
		if tc.source != "" {
			m[own] = tc.source
		}
		dir, warning := m.chooseDataDir(own, !tc.isSet, []string{volume})
		if dir != filepath.Join(root, tc.want) || !strings.Contains(warning, tc.warning) || tc.warning == "" && warning != "" {
			t.Errorf("%s: got %s and the warning %q", name, dir, warning)
		}
	}
}

func TestDataDirectoryOnKafkasVolumeNeedsNoWarning(t *testing.T) {
	if dir, warning := (mounts{}).chooseDataDir("/kafka/a", false, []string{"/kafka"}); dir != "/kafka/a" || warning != "" {
		t.Errorf("got %s and the warning %q", dir, warning)
	}
}

func TestOnlyAMountedDirectoryIsAVolume(t *testing.T) {
	m := parseMounts("1 0 0:1 / / rw\n2 1 0:2 /a /usr rw\n3 1 0:3 / /tmp rw\n4 1 0:4 /b /etc/below rw\n")
	got := m.kafkaVolumes([]string{"", "/etc", " /usr/bin/", "/usr/missing", "/tmp", "/usr"})
	if !slices.Equal(got, []string{"/usr/bin", "/usr"}) {
		t.Errorf("got %v", got)
	}
}
