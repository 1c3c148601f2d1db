package geo

// Cities returns the locations at which a region can run, ordered by area and name.
func Cities() []City {
	return []City{
		{"cape-town", "Africa", -33.9, 18.4},
		{"bangkok", "Asia", 13.8, 100.5},
		{"hong-kong", "Asia", 22.3, 114.2},
		{"hyderabad", "Asia", 17.4, 78.5},
		{"jakarta", "Asia", -6.2, 106.8},
		{"kuala-lumpur", "Asia", 3.1, 101.7},
		{"mumbai", "Asia", 19.1, 72.9},
		{"osaka", "Asia", 34.7, 135.5},
		{"seoul", "Asia", 37.6, 127.0},
		{"singapore", "Asia", 1.3, 103.8},
		{"taipei", "Asia", 25.0, 121.6},
		{"tokyo", "Asia", 35.7, 139.7},
		{"melbourne", "Australia", -37.8, 145.0},
		{"sydney", "Australia", -33.9, 151.2},
		{"dublin", "Europe", 53.3, -6.3},
		{"frankfurt", "Europe", 50.1, 8.7},
		{"london", "Europe", 51.5, -0.1},
		{"milan", "Europe", 45.5, 9.2},
		{"paris", "Europe", 48.9, 2.4},
		{"stockholm", "Europe", 59.3, 18.1},
		{"zaragoza", "Europe", 41.6, -0.9},
		{"zurich", "Europe", 47.4, 8.5},
		{"bahrain", "Middle East", 26.1, 50.6},
		{"dubai", "Middle East", 25.2, 55.3},
		{"tel-aviv", "Middle East", 32.1, 34.8},
		{"calgary", "North America", 51.0, -114.1},
		{"california", "North America", 37.3, -121.9},
		{"mexico", "North America", 20.6, -100.4},
		{"montreal", "North America", 45.5, -73.6},
		{"ohio", "North America", 40.0, -83.0},
		{"oregon", "North America", 45.8, -119.7},
		{"virginia", "North America", 39.0, -77.5},
		{"sao-paulo", "South America", -23.5, -46.6},
	}
}

// waypoints returns the cities that routes only pass through.
func waypoints() []City {
	return []City{
		{"dakar", "", 14.7, -17.5},
		{"djibouti", "", 11.6, 43.1},
		{"fortaleza", "", -3.7, -38.5},
		{"lisbon", "", 38.7, -9.1},
		{"mombasa", "", -4.0, 39.7},
		{"perth", "", -32.0, 115.9},
		{"suez", "", 30.0, 32.5},
	}
}

// routes has one backbone route on each line. A link connects each city with the next one.
const routes = `
virginia ohio oregon california mexico virginia montreal ohio california
oregon calgary montreal dublin virginia london dublin
virginia paris london frankfurt paris zaragoza lisbon london
frankfurt stockholm london
frankfurt zurich milan paris
zaragoza milan tel-aviv
milan suez djibouti mumbai dubai bahrain
djibouti dubai
djibouti mombasa cape-town dakar lisbon
virginia fortaleza sao-paulo
mumbai hyderabad singapore kuala-lumpur bangkok
singapore jakarta perth melbourne sydney
singapore hong-kong taipei tokyo osaka seoul
singapore tokyo oregon
tokyo california sydney tokyo
`
