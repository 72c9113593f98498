package config

import "testing"

func TestConsoleSettingsAreValidated(t *testing.T) {
	for c, valid := range map[ConsoleConfig]bool{
		{URL: "https://felix.example.com:8443/"}:                         true,
		{URL: "felix.example.com"}:                                       false,
		{URL: "https://example.com/felix"}:                               false,
		{OIDCIssuer: "https://login.example.com", OIDCClientID: "felix"}: true,
		{OIDCIssuer: "http://127.0.0.1:9000", OIDCClientID: "felix"}:     true,
		{OIDCIssuer: "http://login.example.com", OIDCClientID: "felix"}:  false,
		{OIDCIssuer: "https://login.example.com"}:                        false,
		{OIDCClientSecret: "secret"}:                                     false,
	} {
		if errs := c.validate(); (len(errs) == 0) != valid {
			t.Errorf("%+v: got the errors %v, want valid = %v", c, errs, valid)
		}
	}
}
