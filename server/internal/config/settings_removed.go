package config

// removedSetting is a setting of an earlier release. Setting it is an error, because ignoring it would silently lift
// a limit.
type removedSetting struct{ key, env, remedy string }

const windowsAreAutomatic = "receive windows grow to 16 MiB within memory_budget_bytes"

var removedSettings = []removedSetting{
	{"pub_conn_recv_window", "FELIX_BROKER_PUB_CONN_RECV_WINDOW", windowsAreAutomatic},
	{"pub_stream_recv_window", "FELIX_BROKER_PUB_STREAM_RECV_WINDOW", windowsAreAutomatic},
	{"pub_inflight_bytes", "FELIX_BROKER_PUBLISH_INFLIGHT_BYTES", "memory_budget_bytes limits the publish queue"},
	{
		"pub_conn_total_inflight_bytes", "FELIX_BROKER_PUBLISH_CONN_TOTAL_INFLIGHT_BYTES",
		"the limit is four times pub_conn_inflight_bytes",
	},
	{
		"max_subscriptions_per_conn_total", "FELIX_MAX_SUBSCRIPTIONS_PER_CONN_TOTAL",
		"the limit is four times max_subscriptions_per_conn",
	},
	{
		"subscriber_queue_capacity_max", "FELIX_SUBSCRIBER_QUEUE_CAPACITY_MAX",
		"subscriber_queue_max_bytes and memory_budget_bytes limit the queues",
	},
}
