package mirror

import (
	"testing"

	"github.com/felixlog/felix/mirror/mirrortest"
)

func TestCopyFollowsRecordsAndOffsetsAcrossARestart(t *testing.T) {
	runFixture(t, []string{"a"}, func(f *fixture) {
		f.source.Write("a", "x", "y")
		f.start()
		f.expectRecords("a", "0=x", "1=y")
		f.stop()
		f.source.Edit("a", func(s *mirrortest.Topic) {
			s.AppendInTransaction(7, "z")
			s.AppendControl(7, mirrortest.CommitMarker)
		})
		f.source.Commit("g", "a", 3)
		f.start()
		f.expectRecords("a", "0=x", "1=y", "2=z", "3=commit")
		if got := f.offset("g", "a"); got != 3 {
			f.t.Errorf("the group would resume at offset %d, but had reached 3 on the source", got)
		}
	})
}
