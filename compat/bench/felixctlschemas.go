package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/compat/bench/internal/report"
)

const felixctlOrders = 20_000

// felixctlWithSchemas compares the CPU time of felixctl for records that it converts by their schema and for raw ones.
func (b *bench) felixctlWithSchemas(ctx context.Context) {
	const produced, consumed = "produce µs/record", "consume µs/record"
	s := b.newScenario("felixctl-schemas", "orders", "CPU time of felixctl, which produces a file of 20,000 orders over Kafka "+
		"and then consumes them. An order is 1 KiB of JSON, with 36 values.", produced, consumed)
	variants, formats := orderVariants()
	prepare := func(ctx context.Context, d *deployment) error {
		topic := orderTopic{orderFormat: formats[d.variant.name]}
		lines := bytes.Repeat(slices.Concat(orderWithItems, []byte("\n")), felixctlOrders)
		return errors.Join(topic.register(ctx, d.felix.Schemas), os.WriteFile(filepath.Join(d.felix.DataDir, "dev", "orders"), lines, 0o600))
	}
	run := func(ctx context.Context, d *deployment, _ time.Duration, f report.Figures) error {
		measure := func(column, command string) error {
			before, beforeErr := childrenCPUTime()
			_, runErr := b.felixctl(ctx, d, fmt.Sprintf("%s --brokers %s --schema-registry http://%s", command, d.felix.Addr, d.felix.Schemas))
			after, err := childrenCPUTime()
			f[column] = float64((after - before).Microseconds()) / felixctlOrders
			return errors.Join(beforeErr, runErr, err)
		}
		produce := "produce orders --file orders"
		if formats[d.variant.name].schema != "" {
			produce += " --schema " + httpStream.Name + "-value"
		}
		return errors.Join(measure(produced, produce), measure(consumed, fmt.Sprintf("consume orders --count %d", felixctlOrders)))
	}
	b.compare(ctx, s, comparison{variants: variants, setUp: b.deploymentTrials(1, prepare, run)})
	if s != nil {
		for _, v := range variants[1:] {
			s.Compare(v.name, variants[0].name, report.Lower("CPU time to produce", produced), report.Lower("CPU time to consume", consumed))
		}
	}
}

// childrenCPUTime returns the CPU time of the child processes that have exited.
func childrenCPUTime() (time.Duration, error) {
	var usage unix.Rusage
	err := unix.Getrusage(unix.RUSAGE_CHILDREN, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()), err
}
