package tier

import (
	"testing"
)

func TestRolledSegmentsAreUploadedTrimmedAndStayReadable(t *testing.T) {
	withNode(t, func(t *testing.T, f *nodeFixture) {
		f.produce(35)
		f.settle()
		f.expectOffsets("after three segments have rolled", 0, 30, 30)
		f.expectRecords(0, 35)
		f.newTerm()
		f.restart()
		f.produce(10)
		f.sleep(3 * settleTime)
		f.expectOffsets("after a restart", 0, 40, 40)
		f.expectRecords(0, 45)
		f.expectProblems("at the end")
		if records, heads := f.objects(recordsSuffix), f.objects(manifestSuffix); len(records) != 4 || len(heads) != 1 {
			t.Errorf("the store has %v and %v, want one object for each segment and one head", records, heads)
		}
	}, "local.retention.bytes=1")
}
