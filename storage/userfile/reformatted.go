package userfile

import (
	"bytes"
	"errors"
	"regexp"
	"strconv"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

// ErrReformatted explains why a signed file is not valid.
var ErrReformatted = errors.New("a tool such as jq or JSON.stringify has reformatted its numbers, for example 1.0 " +
	"as 1, and signatures cover their exact text: use an unchanged copy of the original file")

// floatField matches the fields that bizra writes as floating-point numbers, with their values. "limit" is one only in
// a rule's "above".
const floatField = `("(?:belief|close_at|composite|entropy|fate_min|ihsan_min|ihsan_score|measured_snr|observation|` +
	`open_below|potential|reputation|score|snr_min|snr_score|threshold|above"\s*:\s*\{\s*"limit)"\s*:\s*)` +
	`(-?[0-9][-+.0-9eE]*)`

// IsReformatted reports whether a signed file that is not valid would be valid with its numbers formatted as bizra
// writes them. Use it only to choose a message.
func IsReformatted(text []byte, isValid func(text []byte) bool) bool {
	pattern := regexp.MustCompile(floatField)
	restored := pattern.ReplaceAllFunc(text, func(field []byte) []byte {
		parts := pattern.FindSubmatch(field)
		number, err := strconv.ParseFloat(string(parts[2]), 64)
		if err != nil {
			return field
		}
		return pci.AppendFloat(bytes.Clone(parts[1]), number)
	})
	return !bytes.Equal(restored, text) && isValid(restored)
}

// IsReformattedProof is [IsReformatted] for a signed proof, with or without attachments.
func IsReformattedProof(text []byte) bool {
	return !hasValidSignature(text) && IsReformatted(text, hasValidSignature)
}

func hasValidSignature(submission []byte) bool {
	signed, _, err := attachment.Split(submission)
	if err != nil {
		return false
	}
	envelope, err := pci.Decode(signed)
	return err == nil && envelope.Verify() == nil
}
