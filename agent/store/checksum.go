package store

import (
	"fmt"
	"hash/crc32"
	"strings"
)

// SQLite has no checksums, so a flipped bit in an unsent record would be signed into the ledger. Each JSON value
// therefore ends with the bits of its CRC-32, as spaces and tabs. That keeps it valid JSON, so the file's format stays
// the same for all programs that share a home. A value without a checksum, as bizra 0.1.0 wrote it, counts as intact.

const checksumLength = 32

func checksumOf(value string) string {
	bits := fmt.Sprintf("%032b", crc32.ChecksumIEEE([]byte(value)))
	return strings.ReplaceAll(strings.ReplaceAll(bits, "0", " "), "1", "\t")
}

func addChecksum(value []byte) string { return string(value) + checksumOf(string(value)) }

// hasChecksum reports whether a value ends with white space. If damage has changed that, it is no longer JSON.
func hasChecksum(stored string) bool { return strings.TrimRight(stored, " \t\r") != stored }

// cutChecksum returns a value without its checksum, and whether it is intact.
func cutChecksum(stored string) (value string, isIntact bool) {
	if !hasChecksum(stored) {
		return stored, true
	}

	end := max(len(stored)-checksumLength, 0)
	return stored[:end], stored[end:] == checksumOf(stored[:end])
}
