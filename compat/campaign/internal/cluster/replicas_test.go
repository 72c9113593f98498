package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/log/recordbatch"
)

// writeLog returns a data directory with one log. Each word is one offset: key=value, a deleted key, or _ for a gap.
func writeLog(t *testing.T, words string) string {
	t.Helper()
	segment := make([]byte, segmentHeaderBytes)
	for offset, word := range strings.Fields(words) {
		if word == "_" {
			continue
		}
		var value []byte
		key, text, ok := strings.Cut(word, "=")
		if ok {
			value = []byte(text)
		}
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
		b.Append(0, []byte(key), value)
		batch, err := b.Build()
		if err != nil {
			t.Fatal(err)
		}
		recordbatch.SetBaseOffset(batch, int64(offset))
		segment = append(segment, batch...)
	}
	root := t.TempDir()
	dir := filepath.Join(root, "shards", "topic", "0")
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "0.log"), segment, 0o600)); err != nil {
		t.Fatal(err)
	}
	return root
}

func TestReplicaCheckerDetectsDivergence(t *testing.T) {
	for name, tt := range map[string]struct{ a, b, want string }{
		"equal":                {"=1 =2", "=1 =2", ""},
		"different":            {"=1 =2", "=1 =3", "replicas differ"},
		"short":                {"=1 =2", "=1", "ends at offset 1"},
		"hole":                 {"=1 =2", "_ =2", "lacks"},
		"compacted":            {"a=1 b=1 b a=2", "_ _ _ a=2", ""},
		"live key removed":     {"_ b=1", "a=1 b=1", "lacks"},
		"missed delete":        {"a=1 a b=1", "a=1 _ b=1", "lacks"},
		"missed purged delete": {"_ _ b=1", "a=1 _ b=1", "lacks"},
	} {
		t.Run(name, func(t *testing.T) {
			c := replicaChecker{dataDirs: []string{writeLog(t, tt.a), writeLog(t, tt.b)}}
			synctest.Test(t, func(t *testing.T) { expect(t, c.awaitConvergence(t.Context()), tt.want) })
		})
	}
}

func TestReplicaCheckerDetectsMissingCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicaChecker{dataDirs: []string{writeLog(t, "=1")}}
		expect(t, c.awaitConvergence(t.Context()), "only copy")
		c.dataDirs = append(c.dataDirs, writeLog(t, "=1"), writeLog(t, "=1"))
		expect(t, c.awaitConvergence(t.Context()), "")
		expect(t, c.findCompacted(), "no log has been compacted")
		expect(t, os.RemoveAll(c.dataDirs[2]), "")
		expect(t, c.awaitConvergence(t.Context()), "ends at offset 0")
	})
}

func TestReplicaCheckerDetectsCopyLeftBehindByAMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicaChecker{dataDirs: []string{writeLog(t, "=1"), writeLog(t, "=1")}, factors: []int{1}}
		expect(t, c.awaitConvergence(t.Context()), "2 copies")
		expect(t, os.RemoveAll(c.dataDirs[0]), "")
		expect(t, c.awaitConvergence(t.Context()), "")
	})
}

func TestReplicaCheckerAcceptsALogSetAsideOnlyInATopicWithRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dataDirs := []string{writeLog(t, "_ =2"), writeLog(t, "_ =2")}
		const logDir = "shards/topic/0"
		expect(t, os.Rename(filepath.Join(writeLog(t, "=1"), logDir), filepath.Join(dataDirs[0], logDir+".lost-1")), "")
		c := replicaChecker{dataDirs: dataDirs}
		expect(t, c.awaitConvergence(t.Context()), "only copy")
		c = replicaChecker{dataDirs: dataDirs, expiring: []string{"topic"}}
		expect(t, c.awaitConvergence(t.Context()), "")
	})
}

func TestReplicaCheckerAcceptsACopyThatHasMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicaChecker{dataDirs: []string{writeLog(t, "=1"), writeLog(t, "=1")}}
		expect(t, c.awaitConvergence(t.Context()), "")
		expect(t, os.RemoveAll(c.dataDirs[0]), "")
		expect(t, c.awaitConvergence(t.Context()), "ends at offset 0")
		c.dataDirs = append(c.dataDirs, writeLog(t, "=1"))
		expect(t, c.awaitConvergence(t.Context()), "")
	})
}
