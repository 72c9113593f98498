package config

import (
	"errors"
	"math"
	"strconv"
	"time"

	"github.com/felixlog/felix/felixproto"
)

// NativeConfig configures the native listener and its publish and subscribe limits.
type NativeConfig struct {
	felixproto.Limits

	Advertise                       string // "" means the bound listen address, unless that is a wildcard
	UDPSendBuffer, UDPReceiveBuffer int64
	TCP                             bool
	MTUDiscovery                    bool

	QueueDepth, Workers int
	SubQueuePolicy      string
}

func nativeSettings() []setting {
	return append(nativeConnectionSettings(), append(publishSettings(), subscribeSettings()...)...)
}

func nativeConnectionSettings() []setting {
	return []setting{
		{
			Key: "client_advertise_addr", Env: "FELIX_CLIENT_ADVERTISE_ADDR", Kind: "addr", Default: "",
			Doc: "IP address and port advertised to native clients, which ignore host names. Defaults to the " +
				"bound address unless that is a wildcard. A non-loopback value turns development mode off.",
			bind: func(c *Config) binding { return bindAddr(&c.Native.Advertise) },
		},
		{
			Key: "max_client_connections", Env: "FELIX_MAX_CLIENT_CONNECTIONS", Kind: "n",
			Default: strconv.Itoa(nativeDefaults.MaxConnections),
			Doc: "Maximum number of native connections. Further connections are rejected before the handshake. 0 " +
				"means unlimited.",
			bind: func(c *Config) binding { return bindInt(&c.Native.MaxConnections, 0, math.MaxInt32) },
		},
		{
			Key: "max_connections_per_ip", Env: "FELIX_MAX_CONNECTIONS_PER_IP", Kind: "n",
			Default: strconv.Itoa(nativeDefaults.MaxConnectionsPerAddress),
			Doc:     "Maximum number of native connections from one IP address. 0 means unlimited.",
			bind:    func(c *Config) binding { return bindInt(&c.Native.MaxConnectionsPerAddress, 0, math.MaxInt32) },
		},
		{
			Key: "auth_timeout_ms", Env: "FELIX_AUTH_TIMEOUT_MS", Kind: "ms",
			Default: millis(nativeDefaults.AuthTimeout),
			Doc: "Time after which a native connection is closed if none of its QUIC streams has authenticated. 0 " +
				"disables the timeout.",
			bind: func(c *Config) binding { return bindDuration(&c.Native.AuthTimeout, time.Millisecond, 0, time.Hour) },
		},
		{
			Key: "max_frame_bytes", Env: "FELIX_MAX_FRAME_BYTES", Kind: "bytes",
			Default: formatBytes(nativeDefaults.MaxFrame),
			Doc:     "Maximum size of a frame from a native client. 0 selects the default.",
			bind: func(c *Config) binding {
				return zeroMeansDefault(bindBytes(&c.Native.MaxFrame, 64*kib, gib), formatBytes(nativeDefaults.MaxFrame))
			},
		},
		{
			Env: "FELIX_MAX_IDLE_TIMEOUT_MS", Kind: "ms", Default: millis(nativeDefaults.IdleTimeout),
			Doc: "Time without any packets after which a native connection is closed.",
			bind: func(c *Config) binding {
				return bindDuration(&c.Native.IdleTimeout, time.Millisecond, time.Second, time.Hour)
			},
		},
		{
			Env: "FELIX_KEEPALIVE_MS", Kind: "ms", Default: millis(nativeDefaults.KeepAlive),
			Doc: "Interval between keep-alive packets on an idle native connection, capped at half the idle timeout.",
			bind: func(c *Config) binding {
				return bindDuration(&c.Native.KeepAlive, time.Millisecond, 100*time.Millisecond, time.Hour)
			},
		},
		{
			Key: "native_tcp", Env: "FELIX_NATIVE_TCP", Kind: "bool", Default: "true",
			Doc:  "Also serve the native protocol over TLS on TCP, at the address and port number of quic_bind.",
			bind: func(c *Config) binding { return bindBool(&c.Native.TCP) },
		},
		{
			Key: "quic_mtu_discovery", Env: "FELIX_QUIC_MTU_DISCOVERY", Kind: "bool", Default: "false",
			Doc: "Grow QUIC packets from 1,232 to at most 1,452 bytes, which saves CPU time. Enable it only on a " +
				"network with a fixed MTU: if the path MTU shrinks, open connections stall.",
			bind: func(c *Config) binding { return bindBool(&c.Native.MTUDiscovery) },
		},
		{
			Env: "FELIX_UDP_SEND_BUFFER", Kind: "bytes", Default: "8MiB",
			Doc:  "Requested send buffer size of the native listener's UDP socket. The operating system may grant less.",
			bind: func(c *Config) binding { return bindBytes(&c.Native.UDPSendBuffer, 64*kib, gib) },
		},
		{
			Env: "FELIX_UDP_RECV_BUFFER", Kind: "bytes", Default: "8MiB",
			Doc:  "Requested receive buffer size of the native listener's UDP socket. The operating system may grant less.",
			bind: func(c *Config) binding { return bindBytes(&c.Native.UDPReceiveBuffer, 64*kib, gib) },
		},
	}
}

func publishSettings() []setting {
	return []setting{
		{
			Key: "ack_on_commit", Env: "FELIX_ACK_ON_COMMIT", Kind: "bool",
			Default: strconv.FormatBool(nativeDefaults.AckOnCommit),
			Doc: "Acknowledge native publishes to durable streams only after they are written. If `false`, they " +
				"are acknowledged once queued, and a crash can lose them. Quorum streams, idempotent and " +
				"conditional publishes, commits, and clients that request it always wait for the write.",
			bind: func(c *Config) binding { return bindBool(&c.Native.AckOnCommit) },
		},
		{
			Key: "pub_ingress_wait", Env: "FELIX_PUB_INGRESS_WAIT", Kind: "bool", Default: "false",
			Doc: "When the publish queue is full, apply backpressure to fire-and-forget native publishes instead " +
				"of dropping them.",
			bind: func(c *Config) binding { return bindBool(&c.Native.IngressWait) },
		},
		{
			Key: "pub_queue_depth", Env: "FELIX_BROKER_PUB_QUEUE_DEPTH", Kind: "n",
			Default: strconv.Itoa(brokerDefaults.PublishQueueDepth),
			Doc:     "Publish queue slots guaranteed to each tenant, regardless of other tenants' load.",
			bind:    func(c *Config) binding { return bindInt(&c.Native.QueueDepth, 1, 1_000_000) },
		},
		{
			Key: "pub_workers_per_conn", Env: "FELIX_BROKER_PUB_WORKERS_PER_CONN", Kind: "n",
			Default: "auto",
			Doc: "Number of workers that append native publishes and Kafka batches, per process despite the name. " +
				"`auto` is the number of cores, and at least 4. The total queue capacity is this value times " +
				"`pub_queue_depth`.",
			bind: bindPublishWorkers,
		},
		{
			Key: "publish_queue_wait_timeout_ms", Env: "FELIX_PUBLISH_QUEUE_WAIT_MS", Kind: "ms",
			Default: millis(brokerDefaults.PublishQueueWait),
			Doc: "How long a native publish waits for space in a full queue before it is rejected. Applies to " +
				"publishes that are acknowledged after the write.",
			bind: func(c *Config) binding {
				return bindDuration(&c.Native.EnqueueTimeout, time.Millisecond, time.Millisecond, time.Hour)
			},
		},
	}
}

func subscribeSettings() []setting {
	return []setting{
		{
			Key: "subscriber_queue_capacity", Env: "FELIX_SUBSCRIBER_QUEUE_CAPACITY", Kind: "n",
			Default: strconv.Itoa(nativeDefaults.QueueCapacity),
			Doc: "Default number of batches queued for a live subscriber. When the queue is full, an ephemeral stream " +
				"drops new batches for that subscriber. A durable stream sends them from the log instead, and ends " +
				"the subscription with a resume offset only if the client reads nothing for about three seconds. A " +
				"subscriber may request up to 4,096 batches, or this many if that is more.",
			bind: func(c *Config) binding { return bindInt(&c.Native.QueueCapacity, 1, 1_000_000) },
		},
		{
			Key: "subscriber_queue_max_bytes", Env: "FELIX_SUB_QUEUE_MAX_BYTES", Kind: "bytes",
			Default: formatBytes(nativeDefaults.QueueBytes),
			Doc:     "Maximum payload bytes queued for a live subscriber.",
			bind:    func(c *Config) binding { return bindBytes(&c.Native.QueueBytes, 64*kib, maxBytes) },
		},
		{
			Key: "subscriber_queue_policy", Env: "FELIX_SUB_QUEUE_POLICY", Kind: "enum", Default: "drop_new",
			Doc: "Behavior when a subscriber's queue is full. `drop_new` drops new batches, and `drop_old` is an " +
				"alias for it. `block` is rejected because publishers never wait for subscribers.",
			bind: func(c *Config) binding { return bindEnum(&c.Native.SubQueuePolicy, "drop_new", "drop_old", "block") },
		},
		{
			Key: "max_subscriptions_per_conn", Env: "FELIX_MAX_SUBSCRIPTIONS_PER_CONN", Kind: "n",
			Default: strconv.Itoa(nativeDefaults.MaxIdentitySubscriptions),
			Doc: "Maximum number of subscriptions for one authenticated identity on one native connection. All " +
				"identities on the connection together may have four times as many.",
			bind: func(c *Config) binding { return bindInt(&c.Native.MaxIdentitySubscriptions, 1, math.MaxInt32) },
		},
		{
			Env: "FELIX_DURABLE_MAX_RECORDS_PER_READ", Kind: "n",
			Default: strconv.Itoa(nativeDefaults.RecordsPerRead),
			Doc:     "Maximum number of records returned by one native read request.",
			bind:    func(c *Config) binding { return bindInt(&c.Native.RecordsPerRead, 1, 1_000_000) },
		},
	}
}

// validate rejects the unsupported queue policy.
func (n *NativeConfig) validate() error {
	if n.SubQueuePolicy == "block" {
		return errors.New("subscriber_queue_policy: block is not supported, because a slow subscriber would stall " +
			"all publishers: use a durable stream, on which subscribers resume without loss")
	}
	return nil
}

// bindPublishWorkers binds pub_workers_per_conn, which is a number or "auto".
func bindPublishWorkers(c *Config) binding {
	const maxWorkers = 1024
	b := bindInt(&c.Native.Workers, 1, maxWorkers)
	setNumber := b.set
	b.set = func(text string) error {
		if text == "auto" {
			text = strconv.Itoa(min(brokerDefaults.PublishWorkers, maxWorkers))
		}
		return setNumber(text)
	}
	return b
}
