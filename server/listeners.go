package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"strings"

	"go.uber.org/zap"

	"github.com/felixlog/felix/felixproto"
	"github.com/felixlog/felix/internal/httphost"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/ports"
)

// listeners holds the client and API sockets, which are bound before the servers exist. A disabled listener is nil.
type listeners struct {
	config *config.Config
	logger *zap.Logger
	addrs  Addresses
	// These are config.Loaded.DefaultListeners and LocalhostListeners.
	defaults, localhost map[string]bool
	// advertised is shared with the advertiser's copy.
	advertised *advertisedHosts

	kafka          []kafkaListener
	native         []*felixproto.Listener // one for each address family
	api, bootstrap net.Listener
	schemas, http  net.Listener
}

// bind binds every listener, or none if one fails.
func (ls *listeners) bind(ctx context.Context) error {
	for _, bind := range []func(context.Context) error{
		ls.bindKafka, ls.bindNative, ls.bindAPI, ls.bindSchemas, ls.bindHTTP,
	} {
		if err := bind(ctx); err != nil {
			return errors.Join(err, ls.closeClients(), ls.closeAPI())
		}
	}
	return nil
}

// closeClients and closeAPI release the ports after a failed startup.
func (ls *listeners) closeClients() (err error) {
	for _, l := range ls.native {
		l.Close()
	}
	err = errors.Join(closeListener(ls.schemas), closeListener(ls.http))
	for _, l := range ls.kafka {
		err = errors.Join(err, closeListener(l.socket))
	}
	return err
}

func (ls *listeners) closeAPI() error {
	return errors.Join(closeListener(ls.api), closeListener(ls.bootstrap))
}

// kafkaListener is a bound Kafka listener. Its Advertise is never empty.
type kafkaListener struct {
	config.KafkaListener
	socket net.Listener
}

// bindKafka binds the Kafka listeners.
func (ls *listeners) bindKafka(ctx context.Context) error {
	var named metadata.Listeners
	for _, l := range ls.config.Kafka.Listeners() {
		key := "kafka.listeners"
		if l.Name == metadata.DefaultListener {
			key = "kafka.listen"
		}
		ln, err := ls.listen(ctx, key, l.Listen)
		switch {
		case err != nil && l.Name == metadata.DefaultListener:
			return listenError("Kafka clients", "kafka-listen", err)
		case err != nil:
			return fmt.Errorf("kafka.listeners: %s: %w", l.Name, err)
		case l.Name != metadata.DefaultListener:
			named = named.With(l.Name, ln.Addr().String())
		}
		l.Advertise = cmp.Or(l.Advertise, ln.Addr().String())
		ls.addrs.Kafka = cmp.Or(ls.addrs.Kafka, ln.Addr().String())
		ls.kafka = append(ls.kafka, kafkaListener{l, ln})
	}
	ls.addrs.KafkaListeners = string(named)
	return nil
}

// advertiseKafka adds the addresses of the Kafka listeners to a registration.
func (ls *listeners) advertiseKafka(r *metadata.RegisterNode) {
	if len(ls.kafka) == 0 {
		return
	}
	var all metadata.Listeners
	for _, l := range ls.kafka {
		all = all.With(l.Name, l.Advertise)
	}
	r.KafkaHost, r.KafkaPort = all.Addr(ls.kafka[0].Name)
	if len(ls.config.Kafka.NamedListen) > 0 {
		r.KafkaListeners = all
	}
}

// listen binds the TCP address of the setting key.
func (ls *listeners) listen(ctx context.Context, key, addr string) (net.Listener, error) {
	if ls.localhost[key] {
		return ports.ListenLocalhost(ctx, addr)
	}
	return ports.Listen(ctx, addr)
}

// moveIfBusy returns the address to bind for the setting key, whose value is addr. Only a development default moves.
func (ls *listeners) moveIfBusy(ctx context.Context, key, addr string) string {
	if !ls.defaults[key] {
		return addr
	}
	chosen := ports.Choose(ctx, addr, key == "quic_bind")
	if chosen != addr {
		ls.logger.Warn("a default port is in use, so the listener has moved", zap.String("setting", key),
			zap.String("default", addr), zap.String("address", chosen))
	}
	return chosen
}

// bindNative binds the native listener's sockets, if it is enabled.
func (ls *listeners) bindNative(ctx context.Context) error {
	if ls.config.NativeListen == "" {
		return nil
	}
	c := &ls.config.Native
	bind := func(addr string) error {
		ln, err := felixproto.Listen(ctx, addr, c.TCP, int(c.UDPReceiveBuffer), int(c.UDPSendBuffer))
		if err == nil {
			ls.native = append(ls.native, ln)
		}
		return err
	}
	addr, isLocalhost := ports.ResolveLocalhost(ls.config.NativeListen)
	err := bind(ls.moveIfBusy(ctx, "quic_bind", addr))
	if err == nil && (isLocalhost || ls.localhost["quic_bind"]) {
		err = ports.IgnoreMissingIPv6(bind(ports.IPv6Twin(ls.native[0].Addr().String())))
	}
	if op, ok := errors.AsType[*net.OpError](err); ok && strings.HasPrefix(op.Net, "tcp") {
		return fmt.Errorf("%w. If another service needs this TCP port, set native_tcp to false to use only UDP",
			listenError("native clients", "native-listen", err))
	} else if err != nil {
		return listenError("native clients", "native-listen", err)
	}
	ls.addrs.Native = ls.native[0].Addr().String()
	return nil
}

// nativeAddress returns the IP:port advertised to native clients, or "" if only a wildcard address is known.
func (ls *listeners) nativeAddress() string {
	if a := ls.config.Native.Advertise; a != "" {
		return a
	}
	at, err := netip.ParseAddrPort(ls.addrs.Native)
	if err != nil || at.Addr().IsUnspecified() {
		return ""
	}
	return ls.addrs.Native
}

// bindAPI binds the API and bootstrap listeners, if enabled.
func (ls *listeners) bindAPI(ctx context.Context) (err error) {
	if ls.config.APIListen != "" {
		if ls.api, err = ls.listen(ctx, "api_bind", ls.moveIfBusy(ctx, "api_bind", ls.config.APIListen)); err != nil {
			return listenError("the API", "api-listen", err)
		}
		ls.addrs.API = ls.api.Addr().String()
	}
	if b := &ls.config.API; b.Bootstrap {
		if ls.bootstrap, err = ls.listen(ctx, "FELIX_BOOTSTRAP_BIND_ADDR", b.BootstrapListen); err != nil {
			return fmt.Errorf("listen for bootstrap (FELIX_BOOTSTRAP_BIND_ADDR): %w", err)
		}
		ls.addrs.Bootstrap = ls.bootstrap.Addr().String()
	}
	return nil
}

// apiURL returns the API's base URL, with a wildcard host replaced by loopback, or "" if the API is disabled.
func (ls *listeners) apiURL() string {
	switch {
	case ls.addrs.API == "":
		return ""
	case ls.config.TLS.APICertFile != "":
		return "https://" + config.Dialable(ls.addrs.API)
	default:
		return "http://" + config.Dialable(ls.addrs.API)
	}
}

// clientAddrs returns the addresses for which the certificate of the Kafka and native listeners must be valid.
func (ls *listeners) clientAddrs() (addrs []string) {
	for _, l := range ls.kafka {
		addrs = append(addrs, l.Advertise)
	}
	return append(addrs, ls.addrs.Native, ls.config.Native.Advertise, ls.addrs.SchemaRegistry, ls.addrs.HTTP)
}

func closeListener(ln net.Listener) error {
	if ln == nil {
		return nil
	}
	if err := ln.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// allowedHosts returns the names under which the HTTP listeners of a development node may be reached.
func (ls *listeners) allowedHosts() httphost.Allowlist {
	c, hosts := ls.config, httphost.Allowlist{Private: true, Added: ls.advertised.load}
	addrs := []string{
		c.Native.Advertise, c.Cluster.Advertise, c.APIListen, c.SchemaRegistryListen, c.HTTPListen, c.MetricsListen,
	}
	for _, l := range c.Kafka.Listeners() {
		addrs = append(addrs, l.Advertise, l.Listen)
	}
	if console, err := url.Parse(c.Console.URL); err == nil {
		addrs = append(addrs, console.Host)
	}
	for _, addr := range addrs {
		hosts.Names = append(hosts.Names, (&url.URL{Host: addr}).Hostname())
	}
	return hosts
}
