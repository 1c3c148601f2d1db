package prefixtree

import (
	"encoding/binary"
	"fmt"
	"math/bits"
)

// keyBits is the length of a key, and of a leaf's label, in bits.
const keyBits = 256

// label is a prefix of a key: the first len bits of bits. The other bits are zero.
type label struct {
	len  uint16
	bits [32]byte
}

// keyLabel returns the label of the leaf for key, which is the whole key.
func keyLabel(key [32]byte) label { return label{keyBits, key} }

// String returns the label's bytes in hexadecimal and its length in bits, for error messages.
func (l label) String() string {
	return fmt.Sprintf("%x/%d", l.bits[:(l.len+7)/8], l.len)
}

// prefixOf returns the first n bits of key as a label, whose remaining bits are zero.
func prefixOf(key [32]byte, n uint16) label {
	l := label{len: n}
	full := copy(l.bits[:n/8], key[:])
	if rest := n % 8; rest != 0 {
		l.bits[full] = key[full] &^ (0xff >> rest)
	}
	return l
}

// bitAt returns bit i of key. i must be less than keyBits.
func bitAt(key *[32]byte, i uint16) byte {
	return key[i/8] >> (7 - i%8) & 1
}

// commonPrefixBits returns the length of the longest common prefix of a and b, in bits.
func commonPrefixBits(a, b *[32]byte) uint16 {
	for i := 0; i < 32; i += 8 {
		differ := binary.BigEndian.Uint64(a[i:]) ^ binary.BigEndian.Uint64(b[i:])
		if differ != 0 {
			return uint16(i*8 + bits.LeadingZeros64(differ)) // #nosec G115 -- at most 255
		}
	}
	return keyBits
}

// isPrefixOf reports whether key starts with l.
func (l *label) isPrefixOf(key *[32]byte) bool {
	return commonPrefixBits(&l.bits, key) >= l.len
}

// appendEncoding appends the label's length in bits (uint16, big-endian) and the bytes that hold its bits.
func (l *label) appendEncoding(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint16(dst, l.len)
	return append(dst, l.bits[:(l.len+7)/8]...)
}

// decode reads a label, a key prefix encoded as its length in bits and its bytes, from the start of b into l, and
// returns the rest of b. ok is false if the label is truncated, too long, or has padding bits that are not zero.
func (l *label) decode(b []byte) (rest []byte, ok bool) {
	if len(b) < 2 {
		return nil, false
	}

	l.len = binary.BigEndian.Uint16(b)
	size := (int(l.len) + 7) / 8
	if l.len > keyBits || len(b) < 2+size {
		return nil, false
	}

	l.bits = [32]byte{}
	copy(l.bits[:], b[2:2+size])
	if usedBits := l.len % 8; usedBits != 0 && l.bits[size-1]&(0xff>>usedBits) != 0 {
		return nil, false
	}
	return b[2+size:], true
}
