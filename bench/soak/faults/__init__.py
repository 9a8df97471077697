"""A soak test in which nodes fail while clients use every kind of ticket."""
