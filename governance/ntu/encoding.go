package ntu

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

// ErrFormat is returned by [Unit.UnmarshalBinary] for invalid data.
var ErrFormat = errors.New("ntu: not an encoded unit")

// encodingVersion is the first byte of an encoded unit.
const encodingVersion = 1

const (
	headerBytes = 3 + 4*8
	valueBytes  = 8
)

// AppendBinary appends the binary encoding of u to dst. The encoding is 35 + 8·[Unit.Count] bytes long: the version
// (1), the window size, and the count, followed by the three weights, the smoothed score (belief), and the
// observations, oldest first, as big-endian IEEE 754 doubles. The rest of the state is derived from these values. Units
// with identical behavior have identical encodings. AppendBinary returns [ErrZero] if u was not created by [New].
func (u *Unit) AppendBinary(dst []byte) ([]byte, error) {
	if u.window == 0 {
		return dst, ErrZero
	}

	dst = append(dst, encodingVersion, u.window, u.count)
	for _, f := range [...]float64{u.alpha, u.beta, u.gamma, u.state.Belief} {
		dst = appendFloat(dst, f)
	}

	for i := range u.count {
		dst = appendFloat(dst, u.observationAt(i))
	}
	return dst, nil
}

// MarshalBinary returns the encoding described in [Unit.AppendBinary].
func (u *Unit) MarshalBinary() ([]byte, error) {
	return u.AppendBinary(make([]byte, 0, headerBytes+int(u.count)*valueBytes))
}

// UnmarshalBinary decodes the output of [Unit.AppendBinary]: a header with the window size, the three weights and the
// smoothed score (belief), followed by the observations. If data is not exactly the encoding of a unit, it returns
// [ErrFormat] and leaves u unchanged.
func (u *Unit) UnmarshalBinary(data []byte) error {
	if len(data) < headerBytes || data[0] != encodingVersion {
		return fmt.Errorf("%w: %d bytes do not start with a header of version %d",
			ErrFormat, len(data), encodingVersion)
	}

	window := data[1]
	count := data[2]
	if window < 1 || window > WindowMax || count > window || len(data) != headerBytes+int(count)*valueBytes {
		return fmt.Errorf("%w: %d bytes for %d observations in a window of %d", ErrFormat, len(data), count, window)
	}

	var params [4]float64
	for i := range params {
		params[i] = readFloat(data[3+i*8:])
	}

	decoded := Unit{alpha: params[0], beta: params[1], gamma: params[2], window: window}
	belief := params[3]
	movedWithoutObservation := count == 0 && belief != beliefStart
	switch {
	case !decoded.hasValidWeights():
		return fmt.Errorf("%w: weights %v, %v, %v", ErrFormat, decoded.alpha, decoded.beta, decoded.gamma)
	case !isInUnitInterval(belief) || movedWithoutObservation:
		return fmt.Errorf("%w: belief %v after %d observations", ErrFormat, belief, count)
	}

	// Replay the observations to rebuild the running sums.
	for at := headerBytes; at < len(data); at += valueBytes {
		v := readFloat(data[at:])
		if !isInUnitInterval(v) {
			return fmt.Errorf("%w: observation %v", ErrFormat, v)
		}
		decoded.pushObservation(v)
	}

	decoded.setState(belief)
	*u = decoded
	return nil
}

// isInUnitInterval reports whether f is in [0, 1]. It rejects −0, which would be a second encoding of 0.
func isInUnitInterval(f float64) bool { return f >= 0 && f <= 1 && !math.Signbit(f) }

func appendFloat(dst []byte, f float64) []byte {
	return binary.BigEndian.AppendUint64(dst, math.Float64bits(f))
}

func readFloat(b []byte) float64 { return math.Float64frombits(binary.BigEndian.Uint64(b)) }
