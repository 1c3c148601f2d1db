package pci

import (
	"crypto/ed25519"
	"encoding/binary"
	"slices"
	"strings"
)

// The fixed parts of an OpenSSH key file that holds one Ed25519 key without a passphrase. PROTOCOL.key in OpenSSH's
// source describes the format. Each string has a length prefix, and all fields except the trailing comment have a fixed
// length.
const (
	pemTypeOpenSSH = "OPENSSH PRIVATE KEY"
	opensshEd25519 = "\x00\x00\x00\x0bssh-ed25519\x00\x00\x00\x20" // the public key follows
	opensshMagic   = "openssh-key-v1\x00"
	opensshHeader  = opensshMagic +
		"\x00\x00\x00\x04none\x00\x00\x00\x04none\x00\x00\x00\x00" + // no encryption
		"\x00\x00\x00\x01" + // one key
		"\x00\x00\x00\x33" + opensshEd25519
	opensshSecretLength  = "\x00\x00\x00\x40"      // seed and public key follow
	opensshComment       = "\x00\x00\x00\x05bizra" // sized so that the private part needs no padding
	opensshPrivateLength = "\x00\x00\x00\x88"      // length of the private part
	opensshCheck         = "keyskeys"              // two equal 32-bit check values
	opensshSeedOffset    = len(opensshHeader) + 32 +
		len(opensshPrivateLength+opensshCheck+opensshEd25519) + 32 + len(opensshSecretLength)
)

// marshalOpenSSH encodes key as the body of an unencrypted OpenSSH key file.
func marshalOpenSSH(key ed25519.PrivateKey) []byte {
	public := string(key[ed25519.SeedSize:])
	privatePart := opensshCheck + opensshEd25519 + public + opensshSecretLength + string(key) + opensshComment
	return []byte(opensshHeader + public + opensshPrivateLength + privatePart)
}

// parseOpenSSH decodes the body of an OpenSSH key file. It returns nil if the key is malformed, is not an Ed25519 key,
// or has a passphrase.
func parseOpenSSH(data []byte) ed25519.PrivateKey {
	if len(data) < opensshSeedOffset+ed25519.PrivateKeySize || !strings.HasPrefix(string(data), opensshHeader) {
		return nil
	}

	// The file stores the public key after the seed. Derive it again, and reject a file in which the two do not match.
	key := ed25519.NewKeyFromSeed(data[opensshSeedOffset:][:ed25519.SeedSize])
	if string(key) != string(data[opensshSeedOffset:][:ed25519.PrivateKeySize]) {
		return nil
	}
	return key
}

// isOtherOpenSSHKey reports whether the body of an OpenSSH key file has the structure of an encrypted key, or of a key
// of another type.
func isOtherOpenSSHKey(data []byte) bool {
	rest, hasMagic := strings.CutPrefix(string(data), opensshMagic)
	cipher, rest := cutOpenSSHString(rest)
	kdf, rest := cutOpenSSHString(rest)
	_, rest = cutOpenSSHString(rest) // the KDF's options
	rest, hasOneKey := strings.CutPrefix(rest, "\x00\x00\x00\x01")
	public, rest := cutOpenSSHString(rest)
	private, _ := cutOpenSSHString(rest)
	if !hasMagic || !hasOneKey || private == "" {
		return false
	}

	if key, isEd25519 := strings.CutPrefix(public, opensshEd25519); isEd25519 {
		return len(key) == ed25519.PublicKeySize && cipher != "none" && kdf == "bcrypt"
	}
	keyType, _ := cutOpenSSHString(public)
	hasType := func(prefix string) bool { return strings.HasPrefix(keyType, prefix) }
	return slices.ContainsFunc([]string{"ssh-rsa", "ssh-dss", "ecdsa-sha2-", "sk-"}, hasType)
}

// cutOpenSSHString returns the length-prefixed string at the start of data, and what follows it. Both are empty if data
// is too short.
func cutOpenSSHString(data string) (value, rest string) {
	const lengthBytes = 4
	if len(data) < lengthBytes {
		return "", ""
	}

	length := int64(binary.BigEndian.Uint32([]byte(data[:lengthBytes])))
	rest = data[lengthBytes:]
	if length > int64(len(rest)) {
		return "", ""
	}
	return rest[:length], rest[length:]
}
