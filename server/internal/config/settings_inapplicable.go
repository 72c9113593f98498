package config

import "math"

// InapplicableConfig holds settings that are validated and printed but have no effect.
type InapplicableConfig struct {
	EgressBytes int64
	WriterLanes int
	LaneShard   string
}

const noWriterLanes = "each subscription writes directly to its QUIC stream, so there are no writer lanes"

func inapplicableSettings() []setting {
	return []setting{
		{
			Key: "subscriber_egress_max_bytes", Env: "FELIX_SUB_EGRESS_MAX_BYTES", Kind: "bytes", Default: "256MiB",
			Doc: "Maximum bytes per connection in the writer lanes.", Inapplicable: noWriterLanes,
			bind: func(c *Config) binding { return bindBytes(&c.Inapplicable.EgressBytes, 1, maxBytes) },
		},
		{
			Key: "subscriber_writer_lanes", Env: "FELIX_SUB_WRITER_LANES", Kind: "n", Default: "4",
			Doc: "Number of writer lanes for subscribers.", Inapplicable: noWriterLanes,
			bind: func(c *Config) binding { return bindInt(&c.Inapplicable.WriterLanes, 1, math.MaxInt32) },
		},
		{
			Key: "subscriber_lane_shard", Env: "FELIX_SUB_LANE_SHARD", Kind: "enum", Default: "auto",
			Doc: "How subscribers are assigned to writer lanes.", Inapplicable: noWriterLanes,
			bind: func(c *Config) binding {
				return bindEnum(&c.Inapplicable.LaneShard, "auto", "subscriber_id_hash", "connection_id_hash", "round_robin_pin")
			},
		},
	}
}
