package auth

import (
	"encoding/base64"
	"encoding/json"
)

// jwk is an Ed25519 JSON Web Key (RFC 8037).
type jwk struct {
	Type      string `json:"kty"`
	Curve     string `json:"crv"`
	Algorithm string `json:"alg"`
	Use       string `json:"use"`
	ID        string `json:"kid"`
	X         string `json:"x"`
}

// AppendKeySet appends keys to dst as a JSON Web Key Set, preserving their order.
func AppendKeySet(dst []byte, keys []Key) []byte {
	set := struct {
		Keys []jwk `json:"keys"`
	}{Keys: []jwk{}}
	for _, k := range keys {
		set.Keys = append(set.Keys, jwk{
			Type: "OKP", Curve: "Ed25519", Algorithm: "EdDSA", Use: "sig", ID: k.ID,
			X: base64.RawURLEncoding.EncodeToString(k.Public),
		})
	}
	text, err := json.Marshal(set)
	if err != nil {
		return dst // unreachable: the value contains only strings
	}
	return append(dst, text...)
}
