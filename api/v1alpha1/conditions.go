package v1alpha1

// Condition types that follow the kstatus conventions. Each is present only while it is true.
const (
	// ReconcilingCondition means that the object is not ready yet and no failure is known.
	ReconcilingCondition = "Reconciling"
	// StalledCondition means that the object has failed and needs an operator's attention.
	StalledCondition = "Stalled"
)

// OrphanedCondition is present while nodes still have objects that a NodeConfig put there and no longer declares.
const OrphanedCondition = "Orphaned"
