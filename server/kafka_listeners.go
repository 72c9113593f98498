package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/felixlog/felix/kafkaproto"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/certs"
	"github.com/felixlog/felix/server/internal/config"
)

// kafkaListener is a bound Kafka listener. Its Advertise is never empty.
type kafkaListener struct {
	config.KafkaListener
	socket net.Listener
}

// bindKafka binds every Kafka listener, or none if one fails.
func (n *Node) bindKafka(ctx context.Context) error {
	var named metadata.Listeners
	for _, l := range n.config.Kafka.Listeners() {
		ln, err := listen(ctx, l.Listen)
		switch {
		case err != nil && l.Name == metadata.DefaultListener:
			return errors.Join(listenError("Kafka clients", "kafka-listen", err), n.unbindKafka())
		case err != nil:
			return errors.Join(fmt.Errorf("kafka.listeners: %s: %w", l.Name, err), n.unbindKafka())
		case l.Name != metadata.DefaultListener:
			named = named.With(l.Name, ln.Addr().String())
		}
		l.Advertise = cmp.Or(l.Advertise, ln.Addr().String())
		n.addrs.Kafka = cmp.Or(n.addrs.Kafka, ln.Addr().String())
		n.kafkaListeners = append(n.kafkaListeners, kafkaListener{l, ln})
	}
	n.addrs.KafkaListeners = string(named)
	return nil
}

func (n *Node) unbindKafka() (err error) {
	for _, l := range n.kafkaListeners {
		err = errors.Join(err, closeListener(l.socket))
	}
	return err
}

// advertiseKafka adds the addresses of the Kafka listeners to a registration.
func (n *Node) advertiseKafka(r *metadata.RegisterNode) error {
	if len(n.kafkaListeners) == 0 {
		return nil
	}
	var all metadata.Listeners
	for _, l := range n.kafkaListeners {
		all = all.With(l.Name, l.Advertise)
	}
	r.KafkaHost, r.KafkaPort = all.Addr(n.kafkaListeners[0].Name)
	if len(n.config.Kafka.NamedListen) == 0 {
		return nil
	}
	if n.controller.Image().MetadataVersion() < metadata.MetadataV2 {
		return errors.New("kafka.listeners requires metadata version 2: start without it and finish the upgrade first")
	}
	r.KafkaListeners = all
	return nil
}

// kafkaSecurity returns the protocol server's settings for l.
func (n *Node) kafkaSecurity(l config.KafkaListener, now func() time.Time) (out kafkaproto.Listener, err error) {
	k := &n.config.Kafka
	out = kafkaproto.Listener{Name: l.Name, BindCertificates: l.TLS && n.config.TLS.BindSubject}
	v := n.newKafkaVerifier()
	if l.SASL {
		out.Verifier, out.SCRAM, out.VerifyToken = v, v, v.verifyToken
	}
	if l.Anonymous {
		out.Anonymous = &kafkaproto.Caller{
			Tenant: k.AnonymousTenant, Principal: "anonymous", ManagesCluster: k.AnonymousAdmin,
		}
	}
	if l.TLS {
		if out.TLSConfig, err = n.clientTLS(now); err != nil {
			return out, err
		}
	}
	if l.Certificates {
		out.VerifyCertificate = v.verifyCertificate
		if err := certs.RequireClientCA(out.TLSConfig, k.ClientCAFile); err != nil {
			return out, fmt.Errorf("kafka.client_ca: %w", err)
		}
	}
	return out, nil
}

// acceptKafka serves one listener until the Kafka server closes.
func (n *Node) acceptKafka(socket net.Listener, l kafkaproto.Listener) {
	if err := n.kafka.ServeListener(socket, l); !errors.Is(err, kafkaproto.ErrServerClosed) {
		select {
		case n.failed <- fmt.Errorf("listen for Kafka clients: %w", err):
		default: // the node is already failing
		}
	}
}
