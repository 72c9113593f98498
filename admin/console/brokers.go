package console

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
)

var (
	activityMethod    = rpc.NewMethod[rpc.Empty, Activity]("Console.Activity", rpc.Control, rpc.AnyNode)
	certificateMethod = rpc.NewMethod[rpc.Empty, []byte]("Console.Certificate", rpc.Control, rpc.AnyNode)
)

// ServeBroker lets the console of every node read this broker's activity, and the certificate of its native listener.
func ServeBroker(e *rpc.Endpoint, metrics prometheus.Gatherer, certificate func() ([]byte, error)) (stop func()) {
	stopActivity := activityMethod.Handle(e, func(context.Context, ids.NodeID, rpc.Empty) (Activity, error) {
		families, err := metrics.Gather()
		return NewActivity(families), err
	})
	stopCertificate := certificateMethod.Handle(e, func(context.Context, ids.NodeID, rpc.Empty) ([]byte, error) {
		return certificate()
	})
	return func() {
		stopActivity()
		stopCertificate()
	}
}

// CollectActivity returns the activity of each broker that responds within a second, by node ID.
func CollectActivity(ctx context.Context, e *rpc.Endpoint, brokers []rpc.Target) map[string]Activity {
	return collect(ctx, e, activityMethod, brokers)
}

// CollectCertificates returns the DER certificate of each native listener that responds within a second, by node ID.
func CollectCertificates(ctx context.Context, e *rpc.Endpoint, brokers []rpc.Target) map[string][]byte {
	return collect(ctx, e, certificateMethod, brokers)
}

func collect[T any](ctx context.Context, e *rpc.Endpoint, m *rpc.Method[rpc.Empty, T], to []rpc.Target) map[string]T {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	all := map[string]T{}
	for r := range m.Broadcast(ctx, e, to, rpc.Empty{}) {
		if r.Err == nil {
			all[string(r.From.ID)] = r.Value
		}
	}
	return all
}
