package integration

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

func TestStandbyContinuesKeyedSchedulesAndKeepsAManualPause(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source, m := startScheduling(t, 1)
		_, err := kadm.NewClient(source.kafka()).UpdatePartitions(t.Context(), 3, "jobs")
		testutil.Must(t, err)
		const schedules = 8
		start := time.Now()
		for i := range schedules {
			source.setSchedule(fmt.Sprint("s", i), `{"every_ms":60000,"key":"c%d"}`, i)
		}
		source.setSchedule("held", `{"every_ms":60000}`)
		source.http().Expect(200, "", "POST "+schedulesPath+"/held/pause", "")
		time.Sleep(121 * time.Second) // the second ticks are copied, but perhaps not their progress
		source.nodes[0].Kill()
		m.call(http.MethodPost, mirrorPath+"/failover", apitypes.MirrorFailoverRequest{})
		m.awaitState("jobs", apitypes.MirrorStopped)
		time.Sleep(time.Until(start.Add(210 * time.Second)))

		var partitions [3]string
		for p := range partitions {
			partitions[p] = m.http().Expect(200, "", fmt.Sprintf("GET /topics/jobs/partitions/%d/records?from=0", p), "").Body
		}
		for i := range schedules {
			var counts [3]int
			for p, body := range partitions {
				counts[p] = strings.Count(body, fmt.Sprintf(`"key":"c%d"`, i))
			}
			if counts[0]+counts[1]+counts[2] != 3 || max(counts[0], counts[1], counts[2]) != 3 {
				t.Errorf("key c%d has %v ticks in the partitions, want three in one", i, counts)
			}
		}
		m.http().Expect(200, `"last_tick":null`, "GET "+schedulesPath+"/held", "")
	})
}
