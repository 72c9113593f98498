package config

import (
	"cmp"
	"slices"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config/syntax"
)

// KafkaListener is the resolved configuration of one Kafka listener.
type KafkaListener struct {
	Name      string
	Listen    string
	Advertise string // "" means the bound address
	TLS       bool

	// The ways in which clients may authenticate.
	SASL, Certificates, Anonymous bool
}

// Listeners returns all Kafka listeners, starting with that of kafka.listen if it is set.
func (k *KafkaConfig) Listeners() []KafkaListener {
	named := k.namedListeners()
	if k.Listen == "" {
		return named
	}
	// Adding a PLAINTEXT listener requires an anonymous tenant, which must not open up an existing TLS listener.
	reserved := k.TLS && slices.ContainsFunc(named, func(l KafkaListener) bool { return l.Anonymous })
	anonymous := k.AnonymousTenant != "" && !reserved
	return slices.Insert(named, 0, KafkaListener{
		Name: metadata.DefaultListener, Listen: k.Listen, Advertise: k.Advertise, TLS: k.TLS,
		Anonymous: anonymous, SASL: !anonymous || len(k.PlainUsers) > 0,
	})
}

// UsesTLS reports whether any Kafka listener uses TLS.
func (k *KafkaConfig) UsesTLS() bool {
	return slices.ContainsFunc(k.Listeners(), func(l KafkaListener) bool { return l.TLS })
}

func (k *KafkaConfig) namedListeners() (out []KafkaListener) {
	for _, v := range k.NamedListen {
		p, ok := syntax.SecurityProtocols[cmp.Or(k.NamedSecurity.Get(v.Name), v.Name)]
		if !ok {
			p = syntax.SecurityProtocols["SASL_SSL"]
		}
		l := KafkaListener{TLS: p.TLS, SASL: p.SASL, Certificates: p.Certificates, Anonymous: p.Anonymous}
		l.Name, l.Listen, l.Advertise = v.Name, v.Value, k.NamedAdvertise.Get(v.Name)
		out = append(out, l)
	}
	return out
}
