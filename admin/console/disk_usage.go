package console

import (
	"context"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// diskUsage describes the volume of a node's data directory. It is zero if unknown.
type diskUsage struct{ UsedBytes, FreeBytes int64 }

// TotalBytes returns the size of the volume.
func (d diskUsage) TotalBytes() int64 { return d.UsedBytes + d.FreeBytes }

// Percent returns the used part of the volume.
func (d diskUsage) Percent() float64 {
	return 100 * float64(d.UsedBytes) / float64(max(d.TotalBytes(), 1))
}

// Tone returns the class of the usage bar. It warns at the same level as the alert in deploy/prometheus.
func (d diskUsage) Tone() string {
	switch {
	case d.Percent() > 95:
		return "bad"
	case d.Percent() > 80:
		return "warn"
	default:
		return "info"
	}
}

// measureDisks sets the disk usage of each member that reports it.
func measureDisks(r *request, members []member) {
	kafka, err := r.kafka()
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(r.ctx, detailTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for i, m := range members {
		if !m.Responding || m.Node.Spec.KafkaAddr == "" {
			continue
		}
		wg.Go(func() {
			req := kmsg.NewPtrDescribeLogDirsRequest()
			req.Topics = []kmsg.DescribeLogDirsRequestTopic{} // nil would list all topics
			resp, err := req.RequestWith(ctx, kafka.Broker(int(m.Node.BrokerID)))
			if err == nil && len(resp.Dirs) > 0 && resp.Dirs[0].TotalBytes > 0 {
				dir := resp.Dirs[0]
				members[i].Disk = diskUsage{dir.TotalBytes - dir.UsableBytes, dir.UsableBytes}
			}
		})
	}
	wg.Wait()
}
