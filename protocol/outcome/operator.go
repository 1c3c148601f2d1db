package outcome

import (
	"encoding/hex"
	"fmt"
)

// OperatorPrefix is the agent_id prefix reserved for operators.
const OperatorPrefix = "operator-"

// OperatorID returns the only agent_id under which an operator key or a recovery key may sign, so that a receipt
// identifies the key.
func OperatorID(key [32]byte) string { return fmt.Sprintf("%s%.8x", OperatorPrefix, key) }

// NamesOperator reports whether text is the hexadecimal form of key or its [OperatorID].
func NamesOperator(text string, key [32]byte) bool {
	return text == hex.EncodeToString(key[:]) || text == OperatorID(key)
}
