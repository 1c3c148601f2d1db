package fsmtest

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"slices"

	"github.com/bizra/bizra/pci"
)

// Impostor returns a signer that claims the public key of victim, but signs with another key.
func Impostor(victim pci.Signer) pci.Signer { return impostor{victim} }

type impostor struct{ pci.Signer }

func (impostor) Sign(message []byte) ([64]byte, error) { return Key("impostor").Sign(message) }

// ForgeProof returns a copy of a proof in which one bit of the signature is flipped.
func ForgeProof(proof *pci.Envelope) *pci.Envelope {
	valid, flipped := proof.Signature.Value, proof.Signature.Value
	flipped[32] ^= 1 // the lowest bit of the scalar S, so that the signature stays well-formed

	text := bytes.Replace(proof.Canonical(), hex.AppendEncode(nil, valid[:]), hex.AppendEncode(nil, flipped[:]), 1)
	forged, err := pci.DecodeCanonical(text)
	must(err)
	return forged
}

// ForgeNote returns a copy of a signed note, such as a certificate, in which one bit of the last signature is flipped.
// The key ID stays valid. A signature by another key has another ID, and is rejected without being verified.
func ForgeNote(signed []byte) []byte {
	start := bytes.LastIndexByte(signed, ' ') + 1
	signature, ok := pci.DecodeBase64(string(bytes.TrimSuffix(signed[start:], []byte("\n"))))
	if !ok {
		panic("fsmtest: the note ends with no signature")
	}

	signature[len(signature)-32] ^= 1 // as in ForgeProof
	return append(base64.StdEncoding.AppendEncode(slices.Clone(signed[:start]), signature), '\n')
}
