package udp

// SafePayloadBytes is the largest UDP payload that fits the minimum IPv6 MTU of 1,280 bytes, which some VPNs use.
const SafePayloadBytes = 1280 - 40 - 8
