package cluster

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

const (
	paymentsTopic, failedPayments, scheduledTopic = "payments", "failed-payments", "scheduled"

	// Each account has paymentsPerAccount jobs, whose values count from 0. The source finishes the first paidOnSource.
	paymentAccounts, paymentsPerAccount, paidOnSource = 6, 5, 2

	// revokedAuthor names a user of the source, and its schedule.
	revokedAuthor, everySecond = "shop", "sweep"
)

// standbyChecks requires the target to behave like its source after the failover. It has an ordered queue with
// settings, two schedules, and a worker that polls the target throughout.
type standbyChecks struct {
	source, target *deployment
	violations     *campaign.Violations
	worker         loops
	failingOver    atomic.Bool
	rejected       atomic.Int64
	// next holds the first unfinished job of each account. Only one goroutine at a time changes it.
	next [paymentAccounts]atomic.Int64
}

// prepare sets the source up, before the mirror exists.
func (s *standbyChecks) prepare(ctx context.Context) error {
	for _, topic := range []string{paymentsTopic, failedPayments, scheduledTopic} {
		if err := s.source.createTopic(ctx, topic, mirroredPartitions, len(s.source.nodes)); err != nil {
			return err
		}
	}
	err := errors.Join(
		s.source.felixctl(ctx, "queue set %s %s --order key --max-attempts 50 --visibility 7s --dead-letter-topic %s",
			paymentsTopic, queueGroup, failedPayments),
		s.source.felixctl(ctx, "queue set %s %s --max-in-flight 9000", failoverJobs, queueGroup),
		s.setSchedule(ctx, everySecond, nil),
	)
	for i := 0; i < paymentAccounts*paymentsPerAccount && err == nil; i++ {
		request := fmt.Sprintf("POST /topics/%s/records?key=%d", paymentsTopic, i%paymentAccounts)
		err = await(ctx, "a payment", func(ctx context.Context) error {
			header := http.Header{"Idempotency-Key": {strconv.Itoa(i)}}
			_, _, err := s.source.httpAPI().Do(ctx, request, header, fmt.Append(nil, i/paymentAccounts))
			return err
		})
	}
	if err != nil {
		return err
	}
	user, _ := json.Marshal(apitypes.CreateUserRequest{
		Name: revokedAuthor, Permissions: []string{"stream.publish:stream:default/default/" + scheduledTopic},
	})
	var created apitypes.UserSecret
	body, err := s.source.request(ctx, http.MethodPost, s.source.nodes[0].ip+apiPort, tenantPath+"/users", user)
	if err := errors.Join(err, json.Unmarshal(body, &created)); err != nil {
		return err
	}
	credential := base64.StdEncoding.EncodeToString([]byte(revokedAuthor + ":" + created.Secret))
	return s.setSchedule(ctx, revokedAuthor, http.Header{"Authorization": {"Basic " + credential}})
}

func (s *standbyChecks) setSchedule(ctx context.Context, name string, header http.Header) error {
	return await(ctx, "schedule "+name, func(ctx context.Context) error {
		request := "PUT /topics/" + scheduledTopic + "/schedules/" + name
		_, _, err := s.source.httpAPI().Do(ctx, request, header, []byte(`{"every_ms":1000}`))
		return err
	})
}

// pollTarget polls both queues on the target. After the failover, it leaves failoverJobs to finishQueue.
func (s *standbyChecks) pollTarget(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if !s.failingOver.Load() {
		q := s.target.clients[0].Queue(client.Stream{Name: failoverJobs}, queueGroup)
		// This poll claims nothing, so it takes no job from finishQueue if the failover overtakes it.
		if err := q.Join(ctx, 0); err == nil && !s.failingOver.Load() {
			s.violations.Failf("a native worker joined the copy of %s before the failover", failoverJobs)
		}
	}
	q := harness.HTTPQueue{API: s.target.httpAPI(), Topic: paymentsTopic, Queue: queueGroup}
	jobs, err := q.Claim(ctx, paymentAccounts*paymentsPerAccount)
	if hasStatus(err, http.StatusBadRequest) {
		s.rejected.Add(1)
	}
	if len(jobs) > 0 && !s.failingOver.Load() {
		s.violations.Failf("the target delivered %d jobs of %s before the failover", len(jobs), paymentsTopic)
	}
	s.pay(ctx, q, jobs, paidOnSource, paymentsPerAccount)
}

// pay finishes the claimed jobs in [from, end) of each account, and checks their order.
func (s *standbyChecks) pay(ctx context.Context, q harness.HTTPQueue, jobs []harness.HTTPJob, from, end int64) {
	claimed := map[string]bool{}
	for _, j := range jobs {
		account, _ := strconv.Atoi(j.Key)
		number, _ := strconv.ParseInt(j.Value, 10, 64)
		// The acknowledgement of the previous job may have failed.
		next := s.next[account].Load()
		if claimed[j.Key] || number < max(from, next-1) || number > next {
			s.violations.Failf("account %d got job %d, but was at job %d: %+v", account, number, next, jobs)
		}
		if claimed[j.Key] = true; number < end {
			s.next[account].Store(number + 1)
			_ = q.Finish(ctx, "ack", j) // after an error, the claim expires
		}
	}
}

// changeSource finishes some jobs of the ordered queue, changes one of its settings, and removes a schedule's author.
func (s *standbyChecks) changeSource(ctx context.Context) error {
	q := harness.HTTPQueue{API: s.source.httpAPI(), Topic: paymentsTopic, Queue: queueGroup}
	// The claim of a later job shows that the earlier ones of its account are finished.
	finished := map[string]bool{}
	err := await(ctx, "the source's payments", func(ctx context.Context) error {
		jobs, err := q.Claim(ctx, paymentAccounts)
		s.pay(ctx, q, jobs, 0, paidOnSource)
		for _, j := range jobs {
			if j.Value == strconv.Itoa(paidOnSource) {
				finished[j.Key] = true
			}
		}
		if len(finished) < paymentAccounts {
			return errors.Join(err, fmt.Errorf("%d accounts are done", len(finished)))
		}
		return nil
	})
	err = errors.Join(err, s.source.felixctl(ctx, "queue set %s %s --max-attempts 60", paymentsTopic, queueGroup))
	if err != nil {
		return err
	}
	user := tenantPath + "/users/" + revokedAuthor
	if _, err := s.source.request(ctx, http.MethodDelete, s.source.nodes[0].ip+apiPort, user, nil); err != nil {
		return err
	}
	return await(ctx, "the copy of the paused schedule", func(ctx context.Context) error {
		info, err := s.schedule(ctx, revokedAuthor)
		if err == nil && info.Problem == "" {
			return errors.New("it is not paused")
		}
		return err
	})
}

func (s *standbyChecks) schedule(ctx context.Context, name string) (client.ScheduleInfo, error) {
	return s.target.clients[0].Schedule(ctx, client.Stream{Name: scheduledTopic}, name)
}

// finish checks the target after the failover. The source must be running.
func (s *standbyChecks) finish(ctx context.Context) (string, error) {
	defer s.worker.stop()
	began := time.Now()
	err := await(ctx, "the target's payments and ticks", func(ctx context.Context) error {
		for account := range s.next {
			if next := s.next[account].Load(); next < paymentsPerAccount {
				return fmt.Errorf("account %d is at job %d", account, next)
			}
		}
		info, err := s.schedule(ctx, everySecond)
		if err == nil && (info.Problem != "" || info.Last.Before(began.Add(2*time.Second))) {
			return fmt.Errorf("schedule %s is at %+v", everySecond, info)
		}
		return err
	})
	if err != nil {
		return "", err
	}
	paused, err := s.schedule(ctx, revokedAuthor)
	if err == nil && (paused.Problem == "" || paused.Last.After(began)) {
		s.violations.Failf("the schedule of the removed user is not paused: %+v", paused)
	}
	var got, want apitypes.QueueSettings
	path := tenantPath + "/namespaces/default/streams/" + paymentsTopic + "/queue-groups/" + queueGroup + "/settings"
	err = errors.Join(err, s.target.getJSON(ctx, s.target.nodes[0], path, &got),
		s.source.getJSON(ctx, s.source.nodes[0], path, &want))
	if err == nil && !reflect.DeepEqual(got, want) {
		s.violations.Failf("the ordered queue has the settings %+v, but on the source %+v", got, want)
	}
	if s.rejected.Load() == 0 {
		s.violations.Failf("the target has rejected no claim")
	}
	return fmt.Sprintf("%d claims on the standby were rejected, the ordered queue kept its order and settings, and only "+
		"the removed user's schedule is paused", s.rejected.Load()), err
}
