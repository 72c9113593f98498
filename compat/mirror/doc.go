// Package mirror tests mirrors with Apache Kafka as the source. The states that a real broker rarely reaches are tested
// in the server's package mirror, and faults in the campaign "mirror".
package mirror
