package keypair

import (
	"strings"
	"testing"
)

func TestUnsupportedFormatsAreNamedWithARemedy(t *testing.T) {
	const cert = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n"
	for key, want := range map[string]string{
		"-----BEGIN ENCRYPTED PRIVATE KEY-----\nAA==\n":             "openssl pkey -in",
		"-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n": "openssl pkey -in",
		"\xfe\xed\xfe\xed\x00\x00\x00\x02":                          "keytool",
		"\x30\x82\x0a\x00\x02\x01\x03":                              "openssl pkcs12",
		"\x30\x77\x02\x01\x01\x04\x20\xff":                          "DER",
		"0 is not a key":                                            "tls: ",
	} {
		if _, err := Parse([]byte(cert), []byte(key)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", key, err, want)
		}
	}
}
