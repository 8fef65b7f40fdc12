"""What an origin is: its record, the options and settings that make one, and the types that others see."""
