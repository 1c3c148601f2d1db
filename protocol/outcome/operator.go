package outcome

import (
	"encoding/hex"
	"fmt"
)

// OperatorPrefix begins the agent_id of every operator, and of nobody else.
const OperatorPrefix = "operator-"

// OperatorID returns the only agent_id under which an operator's key or a recovery key may sign. So a receipt names the
// key.
func OperatorID(key [32]byte) string { return fmt.Sprintf("%s%.8x", OperatorPrefix, key) }

// NamesOperator reports whether a text is an operator's key in hexadecimal, or its [OperatorID].
func NamesOperator(text string, key [32]byte) bool {
	return text == hex.EncodeToString(key[:]) || text == OperatorID(key)
}
