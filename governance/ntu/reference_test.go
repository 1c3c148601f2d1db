package ntu

import "math"

// The reference implementation also has the following calculations, which the state machine does not need. The test
// vectors contain their results.

// Convergence is the result of [Converge].
type Convergence struct {
	Converged  bool
	Iterations int // observations until belief changed by less than epsilon
	State      State
}

// Converge repeats the observations with a new unit until one changes its belief by less than epsilon, or until
// iterationsMax. A constant input always converges. Other inputs may lead to a cycle.
func Converge(config Config, observations []float64, epsilon float64, iterationsMax int) (Convergence, error) {
	u, err := New(config)
	if err != nil {
		return Convergence{}, err
	}

	for i := range iterationsMax {
		before := u.state.Belief
		if _, err := u.Observe(observations[i%len(observations)]); err != nil {
			return Convergence{}, err
		}
		if math.Abs(u.state.Belief-before) < epsilon {
			return Convergence{Converged: true, Iterations: i + 1, State: u.state}, nil
		}
	}

	return Convergence{Iterations: iterationsMax, State: u.state}, nil
}

// Chain is a Markov chain over three levels of observations: Chain[i][j] is the probability that j follows i.
type Chain [3][3]float64

// DefaultChain returns the reference chain.
func DefaultChain() Chain {
	return Chain{{0.5, 0.4, 0.1}, {0.2, 0.4, 0.4}, {0.05, 0.15, 0.8}}
}

// Stationary returns the long-term share of each level, by the Markov chain tree theorem (Leighton and Rivest, 1986).
func (c Chain) Stationary() (share [3]float64) {
	for i := range share {
		j, k := (i+1)%3, (i+2)%3
		share[i] = float64(c[j][i]*c[k][i]) + float64(c[j][i]*c[k][j]) + float64(c[j][k]*c[k][i])
	}
	total := share[0] + share[1] + share[2]
	for i := range share {
		share[i] /= total
	}
	return share
}
