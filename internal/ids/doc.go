// Package ids defines the identifier types that all layers share, such as offsets, leader epochs (KIP-101) and topic
// ids (KIP-516). They are plain values that can be copied and compared.
package ids
