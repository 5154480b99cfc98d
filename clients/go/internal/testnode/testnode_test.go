package testnode

import "testing"

// Regression: two nodes were assigned the same port, and the second could not start.
func TestReservedAddressIsNotAssignedAgain(t *testing.T) {
	reserved := map[string]bool{}
	for range 500 {
		address := reserveAddress(t)
		if reserved[address] {
			t.Fatalf("%s was assigned twice", address)
		}
		reserved[address] = true
	}
}
