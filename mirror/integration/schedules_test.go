package integration

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/mirror/mirrortypes"
	"github.com/felixlog/felix/queue/schedule"
)

const (
	schedulesPath = "/topics/jobs/schedules"
	yearly        = `{"every_ms":31536000000,"value":%q}`
)

func (m *mirrorTarget) http() testhttp.Client {
	return testhttp.Client{T: m.t, Addr: m.nodes[0].Addrs().HTTP}
}

// startScheduling returns a source with the topic "jobs", and a standby that has its first record.
func startScheduling(t *testing.T, nodes int) (source, standby *mirrorTarget) {
	source = startTarget(t, nodes)
	_, err := kadm.NewClient(source.kafka()).CreateTopic(t.Context(), 1, int16(nodes), nil, "jobs")
	testutil.Must(t, err)
	source.produce("jobs", "first")
	standby = startTarget(t, nodes).create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{})
	standby.awaitEnd("jobs", 1)
	return source, standby
}

func (m *mirrorTarget) setSchedule(name, format string, args ...any) {
	m.t.Helper()
	m.http().Expect(200, "", "PUT "+schedulesPath+"/"+name, fmt.Sprintf(format, args...))
}

func (m *mirrorTarget) deleteSchedule(name string) {
	m.t.Helper()
	m.http().Expect(200, `"deleted":true`, "DELETE "+schedulesPath+"/"+name, "")
}

// schedules returns the value of each schedule of "jobs".
func (m *mirrorTarget) schedules() (map[string]string, error) {
	values := map[string]string{}
	for from := new(""); from != nil; {
		var page struct {
			Schedules []struct{ Name, Value string }
			Next      *string
		}
		resp := m.http().Call("GET "+schedulesPath+"?from="+*from, "")
		if err := json.Unmarshal([]byte(resp.Body), &page); err != nil || resp.Status != 200 {
			return nil, fmt.Errorf("got %d %.300s", resp.Status, resp.Body)
		}
		for _, s := range page.Schedules {
			values[s.Name] = s.Value
		}
		from = page.Next
	}
	return values, nil
}

func (m *mirrorTarget) awaitSchedules(limit time.Duration, want map[string]string) {
	m.t.Helper()
	for deadline := time.Now().Add(limit); ; time.Sleep(time.Second) {
		got, err := m.schedules()
		if err == nil && maps.Equal(got, want) {
			return
		}
		if !time.Now().Before(deadline) {
			m.t.Fatalf("got %d schedules, want %d: %.300s, %v", len(got), len(want), fmt.Sprintf("%.10q", got), err)
		}
	}
}

// expectTicks checks that "jobs" has exactly the ticks that are due at the given minutes after start.
func (m *mirrorTarget) expectTicks(start time.Time, minutes ...int) {
	m.t.Helper()
	var page struct {
		Records []struct {
			Headers []struct{ Name, Value string }
		}
	}
	resp := m.http().Expect(200, "", "GET /topics/jobs/partitions/0/records?from=0", "")
	testutil.Must(m.t, json.Unmarshal([]byte(resp.Body), &page))
	var got []int
	for _, r := range page.Records {
		for _, h := range r.Headers {
			if dueMs, _ := strconv.ParseInt(h.Value, 10, 64); h.Name == schedule.TickHeader {
				got = append(got, int(time.UnixMilli(dueMs).Sub(start).Round(time.Minute).Minutes()))
			}
		}
	}
	if !slices.Equal(got, minutes) {
		m.t.Errorf("got ticks at the minutes %v, want %v", got, minutes)
	}
}

func aboutSchedules(f apitypes.MirrorFinding) bool { return f.Kind == mirrortypes.FindingSchedules }

func TestStandbyFollowsSchedulesAndContinuesThemAfterAPromotion(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source, m := startScheduling(t, 1)
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, aboutSchedules)
		start := time.Now()
		source.setSchedule("sweep", `{"every_ms":60000,"value":"s"}`)
		source.setSchedule("changed", yearly, "old")
		source.setSchedule("deleted", yearly, "d")
		m.awaitSchedules(10*time.Second, map[string]string{"sweep": "s", "changed": "old", "deleted": "d"})
		source.http().Expect(200, `"author"`, "GET "+schedulesPath+"/sweep", "")
		if got := m.http().Expect(200, "a mirror copies", "GET "+schedulesPath+"/sweep", ""); strings.Contains(got.Body, `"author"`) {
			t.Errorf("the copy has an author: %s", got.Body)
		}
		for _, method := range []string{"PUT ", "DELETE "} {
			if got := m.http().Call(method+schedulesPath+"/sweep", fmt.Sprintf(yearly, "")); !strings.Contains(got.Body, "read-only") {
				t.Errorf("%s: got %+v", method, got)
			}
		}
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, aboutSchedules, "a source that is running keeps ticking")
		m.awaitFindings("failover", apitypes.MirrorFailoverRequest{}, aboutSchedules, "use --no-schedules")

		time.Sleep(time.Until(start.Add(65 * time.Second)))
		m.promote(time.Minute)
		time.Sleep(9 * time.Second) // the promotion completes before the next regular copy would begin
		source.setSchedule("changed", yearly, "new")
		source.deleteSchedule("deleted")
		m.awaitState("jobs", apitypes.MirrorStopped)
		want := map[string]string{"sweep": "s", "changed": "new"}
		m.awaitSchedules(0, want)

		source.deleteSchedule("sweep")
		time.Sleep(time.Until(start.Add(130 * time.Second)))
		m.awaitSchedules(0, want)
		m.expectTicks(start, 1, 2)
		late := apitypes.MirrorFailoverRequest{NoSchedules: true}
		m.awaitFindings("failover", late, aboutSchedules, "--no-schedules has no effect on jobs")
	})
}

func TestFailoverNeitherRepeatsNorLosesATick(t *testing.T) {
	testutil.SlowWithRace(t)
	for name, loseSource := range map[string]func(source, m *mirrorTarget){
		"the tick is ahead of the progress": func(source, m *mirrorTarget) {
			time.Sleep(time.Minute)
			m.awaitEnd("jobs", 2)
			source.nodes[0].Kill()
			m.http().Expect(200, `"last_tick":null`, "GET "+schedulesPath+"/sweep", "")
		},
		"the progress is ahead of the tick": func(source, m *mirrorTarget) {
			m.call(http.MethodPatch, mirrorPath, apitypes.MirrorSettings{BytesPerSecond: new(int64(1))})
			for range 5 {
				source.produce("jobs", strings.Repeat("x", 10_000))
				time.Sleep(time.Second)
			}
			time.Sleep(65 * time.Second)
			source.nodes[0].Kill()
			m.http().Expect(200, `"last_offset":6`, "GET "+schedulesPath+"/sweep", "")
			m.await("jobs", func(t apitypes.MirroredTopic) bool { return *t.Partitions[0].End < 6 })
		},
		"both are missing": func(source, _ *mirrorTarget) {
			time.Sleep(20 * time.Second)
			source.nodes[0].Kill()
		},
	} {
		t.Run(name, func(t *testing.T) {
			memnet.Test(t, func(t *testing.T) {
				source, m := startScheduling(t, 1)
				time.Sleep(2 * time.Second) // no copy begins at the time of a tick
				start := time.Now()
				source.setSchedule("sweep", `{"every_ms":60000,"value":"s"}`)
				loseSource(source, m)
				time.Sleep(time.Until(start.Add(90 * time.Second)))
				m.awaitFindings("failover", apitypes.MirrorFailoverRequest{}, aboutSchedules,
					"keeps ticking", "old, so later changes and deletions may be missing")
				m.failOver()
				m.awaitState("jobs", apitypes.MirrorStopped)
				time.Sleep(time.Until(start.Add(130 * time.Second)))
				m.expectTicks(start, 1, 2)
			})
		})
	}
}

func TestNoSchedulesDeletesOnlyTheCopiedOnes(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, action := range []string{"promote", "failover"} {
		memnet.Test(t, func(t *testing.T) {
			source, m := startScheduling(t, 1)
			start := time.Now()
			source.setSchedule("sweep", `{"every_ms":60000,"value":"s"}`)
			source.setSchedule("again", yearly, "copied")
			m.awaitSchedules(10*time.Second, map[string]string{"sweep": "s", "again": "copied"})
			req := apitypes.MirrorFailoverRequest{NoSchedules: true}
			m.awaitFindings(action, req, aboutSchedules, "the schedules of jobs will be deleted here")
			m.call(http.MethodPost, mirrorPath+"/"+action, req)
			m.nodes[0].Kill()
			m.nodes[0].Restart()
			m.awaitState("jobs", apitypes.MirrorStopped)
			m.call(http.MethodDelete, mirrorPath, nil)
			m.nodes[0].Restart()
			m.setSchedule("again", yearly, "local")
			m.nodes[0].Restart()
			time.Sleep(time.Until(start.Add(70 * time.Second)))
			m.awaitSchedules(0, map[string]string{"again": "local"})
			m.expectTicks(start)
		})
	}
}

func TestTicksAreNotWritesToTheSource(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source, m := startScheduling(t, 1)
		source.setSchedule("sweep", `{"every_ms":1000,"value":"s"}`)
		time.Sleep(30 * time.Second)
		written := func(f apitypes.MirrorFinding) bool { return f.Kind == mirrortypes.FindingWritten }
		m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, written)
		m.promote(time.Hour)
		tick := []kgo.RecordHeader{{Key: schedule.TickHeader, Value: []byte("1")}}
		for i := range 12 {
			if i < 6 {
				source.http().Expect(200, "", "POST /topics/jobs/records", "job")
			} else {
				forwarded := &kgo.Record{Topic: "jobs", Key: []byte("sweep"), Headers: tick}
				testutil.Must(t, source.kafka().ProduceSync(t.Context(), forwarded).FirstErr())
			}
			time.Sleep(4 * time.Second)
			if m.describe().Promotion == nil {
				t.Fatalf("the promotion has ended during write %d", i)
			}
		}
		m.awaitState("jobs", apitypes.MirrorStopped)
		m.nodes[0].Restart()
		time.Sleep(time.Minute)
		if problem := m.awaitState("jobs", apitypes.MirrorStopped).Error; problem != "" {
			t.Errorf("the source has only ticked, but the topic has the error %q", problem)
		}
		source.produce("jobs", "late")
		m.awaitError("jobs", apitypes.MirrorStopped, "written on the source after the promotion")
	})
}

func TestManySchedulesArriveAcrossChangesOfLeader(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source, m := startScheduling(t, 3)
		m.call(http.MethodPost, mirrorPath+"/pause", nil)
		want := map[string]string{}
		set := func(name, value string) {
			want[name] = value
			source.setSchedule(name, yearly, value)
		}
		for i := range 100 { // four pages
			set(fmt.Sprint("s", i), strings.Repeat("v", 16_000))
		}
		m.call(http.MethodPost, mirrorPath+"/resume", nil)
		// A new leader has lost the journal or the checkpoint, so only a new copy shows what was deleted.
		for i, n := range slices.Concat(source.nodes, m.nodes) {
			source.deleteSchedule(fmt.Sprint("s", i))
			delete(want, fmt.Sprint("s", i))
			set(fmt.Sprint("s", 50+i), "changed")
			n.Kill()
			time.Sleep(15 * time.Second)
			n.Restart()
			time.Sleep(5 * time.Second)
			m.awaitSchedules(30*time.Second, want)
		}
		m.promote(time.Minute)
		m.awaitState("jobs", apitypes.MirrorStopped)
		m.awaitSchedules(0, want)
	})
}

func TestLastScheduleIsDeletedAlthoughTheStandbyHasRestarted(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source, m := startScheduling(t, 1)
		source.setSchedule("only", yearly, "v")
		m.awaitSchedules(10*time.Second, map[string]string{"only": "v"})
		m.call(http.MethodPost, mirrorPath+"/pause", nil)
		m.nodes[0].Restart()
		source.deleteSchedule("only")
		m.awaitFindings("failover", apitypes.MirrorFailoverRequest{}, aboutSchedules, "if the source has schedules on jobs")
		m.call(http.MethodPost, mirrorPath+"/resume", nil)
		m.awaitSchedules(10*time.Second, nil)
		m.awaitFindings("failover", apitypes.MirrorFailoverRequest{}, aboutSchedules)
	})
}

func TestCopyKeepsItsSchedulesIfTheSourceCreatesTheTopicAgain(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source, m := startScheduling(t, 1)
		source.setSchedule("old", yearly, "v")
		m.awaitSchedules(10*time.Second, map[string]string{"old": "v"})
		_, err := kadm.NewClient(source.kafka()).DeleteTopic(t.Context(), "jobs")
		testutil.Must(t, err)
		source.createLocal("jobs")
		source.setSchedule("new", yearly, "v")
		m.awaitState("jobs", apitypes.MirrorFailed)
		m.awaitSchedules(0, map[string]string{"old": "v"})

		_, err = kadm.NewClient(m.kafka()).DeleteTopic(t.Context(), "jobs")
		testutil.Must(t, err)
		m.awaitEnd("jobs", 1)
		m.awaitSchedules(10*time.Second, map[string]string{"new": "v"})
	})
}
