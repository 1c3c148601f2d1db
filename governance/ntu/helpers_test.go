package ntu

import (
	"math"

	"pgregory.net/rapid"
)

func mustNew(t rapid.TB, c Config) Unit {
	t.Helper()
	u, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	return u
}

func mustObserve(t rapid.TB, u *Unit, v float64) State {
	t.Helper()
	s, err := u.Observe(v)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func drawConfig(t *rapid.T) Config {
	c := Config{Window: rapid.IntRange(1, WindowMax).Draw(t, "window")}
	if rapid.Bool().Draw(t, "weighted") {
		weight := rapid.Float64Range(0, 2)
		c.Alpha, c.Beta, c.Gamma = weight.Draw(t, "alpha"), weight.Draw(t, "beta"), weight.Draw(t, "gamma")
		if c.Alpha+c.Beta+c.Gamma < 1e-6 {
			c.Alpha = 1
		}
	}
	return c
}

// naiveState computes a state directly from its definition. seen holds all observations, oldest first.
func naiveState(c Config, seen []float64) State {
	c = c.withDefaults()
	total := c.Alpha + c.Beta + c.Gamma
	s := State{Belief: 0.5, Entropy: 1, Potential: 0.5}
	for i, v := range seen {
		w := seen[max(0, i+1-c.Window) : i+1]
		n := float64(len(w))
		mean := 0.0
		variance := 0.0
		signs := 0.0
		var bins [3]float64
		for j, x := range w {
			mean += x / n
			bins[min(2, int(x*3))]++
			if j > 0 && x != w[j-1] {
				signs += math.Copysign(1, x-w[j-1])
			}
		}

		for _, x := range w {
			variance += (x - mean) * (x - mean) / n
		}

		temporal := 0.5
		if len(w) > 1 {
			temporal = 0.7*math.Exp(-4*variance) + 0.3*math.Abs(signs/(n-1))
		}

		s.Belief = (c.Alpha*temporal + c.Beta*prior(v) + c.Gamma*s.Belief) / total
		s.Entropy = 0
		for _, k := range bins {
			p := (k/n + 1e-10/3) / (1 + 1e-10)
			s.Entropy -= p * math.Log(p) / math.Log(3)
		}
		s.Potential = s.Belief * (1 - s.Entropy)
	}

	return s
}

func statesNearlyEqual(a, b State) bool {
	near := func(x, y float64) bool { return math.Abs(x-y) < 1e-9 }
	return near(a.Belief, b.Belief) && near(a.Entropy, b.Entropy) && near(a.Potential, b.Potential)
}
