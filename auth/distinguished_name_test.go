package auth

import (
	"encoding/asn1"
	"testing"
	"unicode/utf8"
)

// encodeDER encodes an element of fewer than 128 bytes. Unlike asn1.Marshal, it does not sort a set.
func encodeDER(tag byte, content string) string {
	return string([]byte{tag, byte(len(content))}) + content
}

func TestDistinguishedNameIsSpelledAsInJava(t *testing.T) {
	const (
		cn, serial, o, ou = "\x55\x04\x03", "\x55\x04\x05", "\x55\x04\x0a", "\x55\x04\x0b"
		dc, email         = "\x09\x92\x26\x89\x93\xf2\x2c\x64\x01\x19", "\x2a\x86\x48\x86\xf7\x0d\x01\x09\x01"
	)
	typed := func(oid string, tag byte, value string) string {
		return encodeDER(0x30, encodeDER(asn1.TagOID, oid)+encodeDER(tag, value))
	}
	text := func(oid, value string) string { return typed(oid, asn1.TagUTF8String, value) }
	for want, sets := range map[string][]string{
		"O=ü,CN=a":                         {text(cn, "a"), text(o, "ü")},
		"OU=b,OU=a,DC=com":                 {typed(dc, asn1.TagIA5String, "com"), text(ou, "a"), text(ou, "b")},
		"O=zz+CN=a":                        {text(o, "zz") + text(cn, "a")},
		"1.2.840.113549.1.9.1=#1603614062": {typed(email, asn1.TagIA5String, "a@b")},
		"2.5.4.5=#0c0131":                  {text(serial, "1")},
		"CN=#12023132":                     {typed(cn, asn1.TagNumericString, "12")},
		`CN=a\#\=\,\+\<\>\;\"\\\00`:        {text(cn, "a#=,+<>;\"\\\x00")},
		`CN=\ \ a b\ \ `:                   {text(cn, "  a b  ")},
		"CN=#1401fc":                       {typed(cn, asn1.TagT61String, "\xfc")}, // Java prints U+FFFD
		"":                                 {text(cn, "a"), "malformed"},
	} {
		var content []byte
		for _, set := range sets {
			content = append(content, encodeDER(0x31, set)...)
		}
		if got := DistinguishedName([]byte(encodeDER(0x30, string(content)))); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestDistinguishedNameRejectsTrailingBytes(t *testing.T) {
	const name = "\x30\x0c\x31\x0a\x30\x08\x06\x03\x55\x04\x03\x0c\x01a"
	for der, want := range map[string]string{name: "CN=a", name + "\x00": ""} {
		if got := DistinguishedName([]byte(der)); got != want {
			t.Errorf("%q: got %q, want %q", der, got, want)
		}
	}
}

func FuzzDistinguishedName(f *testing.F) {
	f.Add([]byte("\x30\x0c\x31\x0a\x30\x08\x06\x03\x55\x04\x03\x0c\x01a"))
	f.Fuzz(func(t *testing.T, der []byte) {
		if name := DistinguishedName(der); !utf8.ValidString(name) {
			t.Errorf("%q is not valid UTF-8", name)
		}
	})
}
