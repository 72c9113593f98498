package auth

import (
	"crypto/x509"
	"strings"
)

// principalURIPrefix starts the URI subject alternative name that binds a certificate to a principal.
const principalURIPrefix = "felix:principal:"

// CheckCertificate checks that a client certificate was issued to the identity's principal or, for a delegated token,
// its actor. The certificate must have the URI felix:principal:<sub>, or a DNS name or IP address that matches under
// hostname rules. Otherwise CheckCertificate returns a *CredentialError with ReasonCertificate. It does not verify
// the certificate chain.
func (i *Identity) CheckCertificate(cert *x509.Certificate) error {
	if cert != nil && (isIssuedTo(cert, i.Principal) || i.Actor != "" && isIssuedTo(cert, i.Actor)) {
		return nil
	}
	return reject(ReasonCertificate, nil)
}

// isIssuedTo reports whether cert names principal, either in a URI with principalURIPrefix or as a host name.
func isIssuedTo(cert *x509.Certificate, principal string) bool {
	for _, u := range cert.URIs {
		if name, ok := strings.CutPrefix(u.String(), principalURIPrefix); ok && name == principal {
			return true
		}
	}
	return cert.VerifyHostname(principal) == nil
}
