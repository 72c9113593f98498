package connect

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/harness"
)

// pollInterval is the delay between checks of a condition.
const pollInterval = 100 * time.Millisecond

// Deployment manages the workers of a Connect cluster and the pipes they run. It is not safe for concurrent use,
// except that Pipe.Feed may run while workers are started, stopped or killed.
type Deployment struct {
	Workers []*Worker
	Pipes   []*Pipe

	cluster Cluster
	cl      *kgo.Client
	adm     *kadm.Client
}

// NewDeployment returns a Deployment without starting its workers.
func NewDeployment(c Cluster, workers []*Worker, pipes []*Pipe) (*Deployment, error) {
	cl, err := kgo.NewClient(kgo.SeedBrokers(c.Addr), kgo.RetryBackoffFn(func(int) time.Duration {
		return 50 * time.Millisecond
	}),
		kgo.MetadataMinAge(50*time.Millisecond))
	if err != nil {
		return nil, err
	}
	return &Deployment{Workers: workers, Pipes: pipes, cluster: c, cl: cl, adm: kadm.NewClient(cl)}, nil
}

// Start starts all workers and waits until their REST APIs respond.
func (c *Deployment) Start(ctx context.Context) error {
	for _, w := range c.Workers {
		if err := w.Start(); err != nil {
			return err
		}
	}
	for _, w := range c.Workers {
		if err := w.AwaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Stop stops the running workers and closes the pipes and the Kafka client.
func (c *Deployment) Stop() error {
	var err error
	for _, w := range c.Workers {
		err = errors.Join(err, w.Stop())
	}
	for _, p := range c.Pipes {
		err = errors.Join(err, p.Close())
	}
	c.cl.Close()
	return err
}

// CreateConnectors creates or updates the connectors of all pipes.
func (c *Deployment) CreateConnectors(ctx context.Context) error {
	for _, p := range c.Pipes {
		for name, config := range p.connectors() {
			if err := c.Call(ctx, func(r RESTClient) error { return r.Put(ctx, name, config) }); err != nil {
				return err
			}
		}
	}
	return nil
}

// Call invokes do on each running worker until one call succeeds. It retries transient errors, such as a rebalance in
// progress, until ctx is done.
func (c *Deployment) Call(ctx context.Context, do func(RESTClient) error) error {
	return c.retry(ctx, func() error {
		var err error
		for _, w := range c.Workers {
			if w.child == nil {
				continue
			}
			if err = do(RESTClient{w.URL()}); err == nil {
				return nil
			}
			var status *StatusError
			if errors.As(err, &status) && status.Code/100 == 4 && status.Code != http.StatusConflict &&
				status.Code != http.StatusNotFound {
				return fmt.Errorf("%w: %w", errPermanent, err)
			}
		}
		if err == nil {
			err = errors.New("no worker is running")
		}
		return err
	})
}

// errPermanent marks an error that must not be retried.
var errPermanent = errors.New("permanent failure")

// retry calls check until it succeeds or returns errPermanent, a worker exits unexpectedly, or ctx is done.
func (c *Deployment) retry(ctx context.Context, check func() error) error {
	for {
		err := check()
		if err == nil || errors.Is(err, errPermanent) {
			return err
		}
		for _, w := range c.Workers {
			if err := w.CheckAlive(); err != nil {
				return err
			}
		}
		if sleepErr := harness.Sleep(ctx, pollInterval); sleepErr != nil {
			return fmt.Errorf("%w: %w", sleepErr, err)
		}
	}
}

// Verify waits until all connectors are running and every line is delivered and committed, then returns the problems
// found in the sink files. Set exact if no process was killed since the previous call; duplicates then count as
// problems.
func (c *Deployment) Verify(ctx context.Context, exact bool) (problems []string, err error) {
	if err := c.AwaitRunning(ctx); err != nil {
		return nil, err
	}
	for _, p := range c.Pipes {
		// Write a marker line. It arrives after any lines that reassigned tasks redeliver.
		if err := p.Write(1); err != nil {
			return nil, err
		}
		if err := c.retry(ctx, p.checkDelivered); err != nil {
			return nil, err
		}
	}
	for _, p := range c.Pipes {
		if err := c.retry(ctx, func() error { return c.checkCommitted(ctx, p) }); err != nil {
			return nil, err
		}
		if err := p.readSink(); err != nil {
			return nil, err
		}
		problems = append(problems, p.checker.check(p.written, exact)...)
		if c.cluster.ExactlyOnce {
			problems = append(problems, p.topicChecker.check(p.written, true)...)
		}
	}
	return problems, nil
}

// AwaitRunning waits until every connector and task is RUNNING on a live worker.
func (c *Deployment) AwaitRunning(ctx context.Context) error {
	for _, p := range c.Pipes {
		for name := range p.connectors() {
			if err := c.Call(ctx, func(r RESTClient) error { return c.checkRunning(ctx, r, name) }); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *Deployment) checkRunning(ctx context.Context, r RESTClient, name string) error {
	status, err := r.Status(ctx, name)
	if err != nil {
		return err
	}
	if len(status.Tasks) != 1 {
		return fmt.Errorf("%s has %d tasks, want 1", name, len(status.Tasks))
	}
	live := map[string]bool{}
	for _, w := range c.Workers {
		live[w.ID()] = w.child != nil
	}
	for _, s := range []state{status.Connector, status.Tasks[0]} {
		switch {
		case !live[s.Worker]:
			return fmt.Errorf("%s is %s on stopped worker %s", name, s.State, s.Worker)
		case s.State == "FAILED":
			return fmt.Errorf("%w: %s failed: %s", errPermanent, name, s.Trace)
		case s.State != "RUNNING":
			return fmt.Errorf("%s is %s", name, s.State)
		}
	}
	return nil
}

// Feed appends n lines to every pipe's source file, at about rate lines per second per pipe.
func (c *Deployment) Feed(ctx context.Context, n, rate int) error {
	var wg sync.WaitGroup
	errs := make([]error, len(c.Pipes))
	for i, p := range c.Pipes {
		wg.Go(func() { errs[i] = p.Feed(ctx, n, rate) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Restart restarts both connectors of a pipe with their tasks.
func (c *Deployment) Restart(ctx context.Context, p *Pipe) error {
	return c.forEachConnector(ctx, p, RESTClient.Restart)
}

// Pause pauses both connectors of a pipe for d and then resumes them.
func (c *Deployment) Pause(ctx context.Context, p *Pipe, d time.Duration) error {
	return errors.Join(c.forEachConnector(ctx, p, RESTClient.Pause), harness.Sleep(ctx, d),
		c.forEachConnector(ctx, p, RESTClient.Resume))
}

// Replace deletes and recreates both connectors of a pipe. They keep their names and committed offsets.
func (c *Deployment) Replace(ctx context.Context, p *Pipe) error {
	if err := c.forEachConnector(ctx, p, RESTClient.Delete); err != nil {
		return err
	}
	return c.CreateConnectors(ctx)
}

func (c *Deployment) forEachConnector(
	ctx context.Context, p *Pipe, do func(RESTClient, context.Context, string) error,
) error {
	for name := range p.connectors() {
		if err := c.Call(ctx, func(r RESTClient) error { return do(r, ctx, name) }); err != nil {
			return err
		}
	}
	return nil
}

// Owner returns the worker that runs the pipe's source task.
func (c *Deployment) Owner(ctx context.Context, p *Pipe) (*Worker, error) {
	var owner *Worker
	err := c.Call(ctx, func(r RESTClient) error {
		status, err := r.Status(ctx, p.source())
		if err != nil {
			return err
		}
		for _, w := range c.Workers {
			for _, task := range status.Tasks {
				if w.child != nil && w.ID() == task.Worker {
					owner = w
				}
			}
		}
		if owner == nil {
			return fmt.Errorf("no running worker has the task of %s", p.source())
		}
		return nil
	})
	return owner, err
}

// checkCommitted returns an error unless the source has committed the end of its file and the sink has committed the
// end of its topic.
func (c *Deployment) checkCommitted(ctx context.Context, p *Pipe) error {
	ends, err := c.adm.ListEndOffsets(ctx, p.name)
	if err == nil {
		err = ends.Error()
	}
	if err != nil {
		return err
	}
	end, _ := ends.Lookup(p.name, 0)
	if c.cluster.ExactlyOnce {
		if err := p.readCommitted(ctx, c.cluster.Addr, end.Offset); err != nil {
			return err
		}
		end.Offset = p.recordsEnd // the sink does not commit the offsets of markers
	}
	for name, want := range map[string]int64{p.source(): p.bytes, p.sink(): end.Offset} {
		got := int64(0)
		err := c.Call(ctx, func(r RESTClient) (err error) {
			got, err = r.Offsets(ctx, name)
			return err
		})
		if err != nil {
			return err
		}
		if got != want {
			return fmt.Errorf("%s has committed %d, want %d", name, got, want)
		}
	}
	return nil
}

// CheckTopics checks that Connect's internal topics are compacted and have the expected partition counts.
func (c *Deployment) CheckTopics(ctx context.Context) error {
	for topic, partitions := range c.cluster.internalTopics() {
		details, err := c.adm.ListTopics(ctx, topic)
		if err == nil {
			err = details.Error()
		}
		if err != nil {
			return err
		}
		if got := len(details[topic].Partitions); got != partitions {
			return fmt.Errorf("%s has %d partitions, want %d", topic, got, partitions)
		}
		configs, err := c.adm.DescribeTopicConfigs(ctx, topic)
		if err != nil {
			return err
		}
		config, err := configs.On(topic, nil)
		if err = errors.Join(err, config.Err); err != nil {
			return err
		}
		policy := ""
		for _, entry := range config.Configs {
			if entry.Key == "cleanup.policy" {
				policy = entry.MaybeValue()
			}
		}
		if policy != "compact" {
			return fmt.Errorf("cleanup.policy of %s is %q, want compact", topic, policy)
		}
	}
	return nil
}

// Totals returns the number of lines written and of duplicates delivered, across all pipes.
func (c *Deployment) Totals() (written, duplicates int64) {
	for _, p := range c.Pipes {
		written, duplicates = written+p.written, duplicates+p.checker.duplicates
	}
	return written, duplicates
}
