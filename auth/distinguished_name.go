package auth

import (
	"encoding/asn1"
	"encoding/hex"
	"slices"
	"strings"
	"unicode/utf8"
)

// attributeKeywords maps OIDs to the keywords of RFC 2253, section 2.3.
var attributeKeywords = map[string]string{
	"2.5.4.3": "CN", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST", "2.5.4.9": "STREET", "2.5.4.10": "O",
	"2.5.4.11": "OU", "0.9.2342.19200300.100.1.1": "UID", "0.9.2342.19200300.100.1.25": "DC",
}

// textTags lists the ASN.1 types that Java prints as text.
var textTags = []byte{
	asn1.TagUTF8String, asn1.TagPrintableString, asn1.TagT61String, asn1.TagIA5String, asn1.TagGeneralString,
	asn1.TagBMPString,
}

type nameAttribute struct {
	Type  asn1.ObjectIdentifier
	Value asn1.RawValue
}

// attributeSET is a relative distinguished name. The suffix makes encoding/asn1 expect a SET.
type attributeSET []nameAttribute

// DistinguishedName returns the RFC 2253 form of a DER-encoded name, or "" if it is malformed. The spelling is that of
// X500Principal.getName in Java 17, from which Kafka derives a principal. pkix.Name.String differs from it in order,
// keywords and escapes.
//
// Unlike Java, it prints a value that is not valid UTF-8 in hexadecimal. Java substitutes U+FFFD, which gives different
// subjects the same name.
func DistinguishedName(der []byte) string {
	var sets []attributeSET
	if rest, err := asn1.Unmarshal(der, &sets); err != nil || len(rest) > 0 {
		return ""
	}
	parts := make([]string, 0, len(sets))
	for _, set := range slices.Backward(sets) {
		attributes := make([]string, len(set))
		for i := range set {
			attributes[i] = set[i].format()
		}
		parts = append(parts, strings.Join(attributes, "+"))
	}
	return strings.Join(parts, ",")
}

func (a *nameAttribute) format() string {
	name := a.Type.String()
	if keyword, known := attributeKeywords[name]; known {
		name = keyword
		if slices.Contains(textTags, a.Value.FullBytes[0]) && utf8.Valid(a.Value.Bytes) {
			return name + "=" + escapeAttribute(string(a.Value.Bytes))
		}
	}
	return name + "=#" + hex.EncodeToString(a.Value.FullBytes)
}

func escapeAttribute(value string) string {
	const padding = " \r" // escaped only at either end
	start, end := len(value)-len(strings.TrimLeft(value, padding)), len(strings.TrimRight(value, padding))
	var b strings.Builder
	for i, r := range value {
		switch {
		case r == 0:
			b.WriteString(`\00`)
		case i < start || i >= end || strings.ContainsRune(`,=+<>#;"\`, r):
			b.WriteByte('\\')
			b.WriteRune(r)
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}
