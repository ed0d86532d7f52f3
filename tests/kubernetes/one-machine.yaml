# The chart demands this choice. values.py puts it before the values of its tests.
minDomains: 0
