package config

import (
	"math"
	"strconv"
	"time"

	"github.com/felixlog/felix/metadata"
)

// QueuesConfig configures work queues.
type QueuesConfig struct {
	Visibility, MaxVisibility time.Duration
	MaxWait                   time.Duration
	MaxAttempts, MaxInFlight  int
}

func queueSettings() []setting {
	bindMillis := func(d *time.Duration) binding { return bindDuration(d, time.Millisecond, time.Millisecond, century) }
	return []setting{
		{
			Key: "group_visibility_timeout_ms", Env: "FELIX_GROUP_VISIBILITY_TIMEOUT_MS", Kind: "ms",
			Default: millis(queueDefaults.Visibility),
			Doc:     "How long a queue consumer may hold a record before it is redelivered, unless the poll sets a timeout.",
			bind:    func(c *Config) binding { return bindMillis(&c.Queues.Visibility) },
		},
		{
			Key: "group_max_visibility_ms", Env: "FELIX_GROUP_MAX_VISIBILITY_MS", Kind: "ms",
			Default: millis(queueDefaults.MaxVisibility),
			Doc: "Maximum visibility timeout, extension or nack delay that a queue consumer may request. The " +
				"effective value is at least `group_visibility_timeout_ms`.",
			bind: func(c *Config) binding { return bindMillis(&c.Queues.MaxVisibility) },
		},
		{
			Key: "group_max_wait_ms", Env: "FELIX_GROUP_MAX_WAIT_MS", Kind: "ms",
			Default: millis(queueDefaults.MaxWait),
			Doc:     "Maximum time that a queue poll waits for a record.",
			bind:    func(c *Config) binding { return bindMillis(&c.Queues.MaxWait) },
		},
		{
			Key: "group_max_attempts", Env: "FELIX_GROUP_MAX_ATTEMPTS", Kind: "n",
			Default: strconv.Itoa(queueDefaults.MaxAttempts),
			Doc:     "Number of unacknowledged deliveries after which a queue record becomes a dead letter.",
			bind:    func(c *Config) binding { return bindInt(&c.Queues.MaxAttempts, 1, math.MaxInt32) },
		},
		{
			Key: "group_max_in_flight", Env: "FELIX_GROUP_MAX_IN_FLIGHT", Kind: "n",
			Default: strconv.Itoa(queueDefaults.MaxInFlight),
			Doc:     "Maximum number of claimed records per queue group and shard.",
			bind:    func(c *Config) binding { return bindInt(&c.Queues.MaxInFlight, 1, 1_000_000) },
		},
	}
}

// Defaults returns the settings of a queue that has none of its own.
func (c *QueuesConfig) Defaults() metadata.QueueSettings {
	return metadata.QueueSettings{MaxAttempts: c.MaxAttempts, MaxInFlight: c.MaxInFlight, Visibility: c.Visibility}
}
