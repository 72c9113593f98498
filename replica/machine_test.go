package replica

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
)

// TestMachineScripts runs the scripts in testdata and checks the machine's state after each step.
func TestMachineScripts(t *testing.T) {
	testutil.RunScripts(t, "testdata", func(t *testing.T) func(testutil.Step) {
		m := machine{self: 1, leader: ids.NoBroker, epoch: ids.NoEpoch}
		return func(s testutil.Step) { s.Printf("%s", step(t, &m, append([]string{s.Command}, s.Words...))) }
	})
}

// step applies one script command to m and describes the resulting state.
func step(t *testing.T, m *machine, words []string) string {
	t.Helper()
	note := ""
	num := func(i int) int64 {
		n, err := strconv.ParseInt(words[i], 10, 64)
		if err != nil {
			t.Fatalf("%v: %v", words, err)
		}
		return n
	}
	switch words[0] {
	case "mode":
		m.commitOnSync = words[1] == "on_commit"
	case "open": // start end durable
		m.init(ids.Offset(num(1)), ids.Offset(num(2)), ids.Offset(num(3)))
	case "lead": // epoch quorum broker...
		var set []ids.BrokerID
		for i := 3; i < len(words); i++ {
			set = append(set, ids.BrokerID(num(i)))
		}
		note = fmt.Sprint("ok=", m.becomeLeader(ids.LeaderEpoch(num(1)), set, int(num(2))), " ")
	case "resign": // epoch leader
		note = fmt.Sprint("ok=", m.resign(ids.LeaderEpoch(num(1)), ids.BrokerID(num(2))), " ")
	case "append": // end
		if err := m.checkAppend(); err != nil {
			note = fmt.Sprintf("rejected: %v; ", err)
			break
		}
		m.onAppend(ids.Offset(num(1)))
	case "synced":
		m.onSync(ids.Offset(num(1)))
	case "start":
		m.onStartAdvanced(ids.Offset(num(1)))
	case "fail":
		m.onSyncFailure()
	default:
		t.Fatalf("unknown step %v", words)
	}
	role := [...]string{"idle", "leader", "stopped"}[m.role]
	return fmt.Sprintf("%s%s epoch=%d lead=%d end=%d durable=%d hw=%d read<%d",
		note, role, m.epoch, m.leader, m.logEnd, m.durableEnd, m.highWatermark, m.readLimit())
}
