package keypair

import (
	"bytes"
	"crypto/tls"
	"errors"
	"unicode/utf8"

	"github.com/felixlog/felix/internal/textfile"
)

// Load is like tls.LoadX509KeyPair.
func Load(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := textfile.Read(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := textfile.Read(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return Parse(cert, key)
}

// Parse is like tls.X509KeyPair.
func Parse(cert, key []byte) (tls.Certificate, error) {
	pair, err := tls.X509KeyPair(cert, key)
	if err == nil {
		return pair, nil
	}
	for _, text := range [][]byte{key, cert} {
		if unsupported := CheckFormat(text); unsupported != nil {
			return pair, unsupported
		}
	}
	return pair, err
}

// CheckFormat returns an error with a remedy if text is an encrypted key, a key store or DER instead of plain PEM.
func CheckFormat(text []byte) error {
	startsWith := func(prefix string) bool { return bytes.HasPrefix(text, []byte(prefix)) }
	switch {
	case bytes.Contains(text, []byte("BEGIN ENCRYPTED PRIVATE KEY")), bytes.Contains(text, []byte("4,ENCRYPTED")):
		return errors.New("the private key is encrypted: decrypt it with openssl pkey -in KEY -out plain.key")
	case startsWith("\xfe\xed\xfe\xed"), startsWith("\xce\xce\xce\xce"):
		return errors.New("the file is a Java key store, not PEM: convert it with keytool -importkeystore -srckeystore " +
			"FILE -destkeystore store.p12, and then with openssl pkcs12 -in store.p12 -nodes -out store.pem")
	case startsWith("\x30") && !utf8.Valid(text): // an ASN.1 sequence
		return errors.New("the file is a PKCS #12 key store or DER, not PEM: convert a key store with openssl pkcs12 " +
			"-in FILE -nodes -out store.pem, and DER with openssl pkey or openssl x509")
	default:
		return nil
	}
}
